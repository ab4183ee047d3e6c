//! `quorate version`, `quorate completions` and `quorate man`.

use std::path::PathBuf;

use clap::Command;
use clap_complete::Shell;
use serde::Serialize;

use crate::exit::Failure;
use crate::output::{Format, Output, write};

#[derive(Debug, clap::Args)]
pub(crate) struct Version {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  quorate completions bash > /etc/bash_completion.d/quorate")]
pub(crate) struct Completions {
    /// The shell
    shell: Shell,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  quorate man | man -l -\n  quorate man --dir /usr/local/share/man/man1")]
pub(crate) struct Man {
    /// Write a page for every command into this directory, instead of printing the main page
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Serialize)]
struct VersionView {
    version: &'static str,
    commit: &'static str,
}

pub(crate) fn commit() -> &'static str {
    // A build without a git checkout sets QUORATE_COMMIT; build.rs sets QUORATE_GIT_COMMIT.
    let commits = [option_env!("QUORATE_COMMIT"), option_env!("QUORATE_GIT_COMMIT")];
    commits
        .into_iter()
        .flatten()
        .find(|commit| !commit.is_empty())
        .unwrap_or("unknown")
}

pub(crate) fn version(arguments: &Version) -> Result<(), Failure> {
    let view = VersionView {
        version: env!("CARGO_PKG_VERSION"),
        commit: commit(),
    };
    let format = arguments.output;
    Output { format }.print(&view, || {
        format!("quorate {} (commit {})\n", view.version, view.commit)
    })
}

pub(crate) fn completions(arguments: &Completions, mut command: Command) -> Result<(), Failure> {
    // Generate into memory first, because the generator panics when it writes to a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut command, "quorate", &mut script);
    write(&String::from_utf8_lossy(&script))
}

pub(crate) fn man(arguments: &Man, command: Command) -> Result<(), Failure> {
    let Some(directory) = &arguments.dir else {
        let page = clap_mangen::Man::new(command.disable_help_subcommand(true));
        return Ok(page.render(&mut std::io::stdout().lock())?);
    };
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(command, directory))
        .map_err(|error| {
            Failure::Failed(format!(
                "cannot write man pages to {}: {error}",
                directory.display()
            ))
        })
}

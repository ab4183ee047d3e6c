//! `quorate config`: prints the sample configuration file, or checks one.

use std::path::PathBuf;

use clap::Args;
use quorate_config::SAMPLE_TOML;
use quorate_config::environment::Environment;

use crate::exit::Failure;
use crate::output::{print_note, write};
use crate::serve::flags::SettingFlags;
use crate::serve::read_settings;

const AFTER_HELP: &str = "\
--check reads the file, the flags and the environment exactly as `serve` does, and loads the secret and the TLS files. It
does not open the ports or the data directory.

Examples:
  quorate config > quorate.toml
  quorate config --check quorate.toml --name a";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// Check this file instead of printing the sample
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    #[command(flatten)]
    flags: SettingFlags,
}

pub(crate) fn run(arguments: Arguments, environment: &Environment) -> Result<(), Failure> {
    let Some(path) = &arguments.check else {
        return if arguments.flags.0.is_empty() {
            write(SAMPLE_TOML)
        } else {
            Err(Failure::Usage(
                "settings can be given only with --check FILE".to_owned(),
            ))
        };
    };
    let settings = read_settings(arguments.flags, environment, Some(path))?;
    for unknown in environment.unknown() {
        print_note(&unknown.to_string());
    }
    let (name, count) = (&settings.name, settings.replicas.len());
    let path = path.display();
    write(&format!("{path} is valid: replica {name} of {count}\n"))
}

//! `quorate config`: prints the sample configuration file, or checks one.

use std::path::PathBuf;

use clap::Args;

use crate::exit::Failure;
use crate::input::environment::Environment;
use crate::output::{note, write};
use crate::serve::{self, SAMPLE, Settings, Values};

const AFTER_HELP: &str = "\
--check reads the file, the flags and the environment exactly as `serve` does, and loads the TLS files. It does not
open the ports or the data directory.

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
    flags: Values,
}

pub(crate) fn run(arguments: Arguments, environment: &Environment) -> Result<(), Failure> {
    let Some(path) = &arguments.check else {
        return match arguments.flags.is_empty() {
            true => write(SAMPLE),
            false => Err(Failure::Usage(
                "settings can be given only with --check FILE".to_owned(),
            )),
        };
    };
    let settings = Settings::read(arguments.flags, environment, Some(path))?;
    for unknown in environment.unknown(&serve::variables()) {
        note(&unknown.to_string());
    }
    let (name, count) = (&settings.name, settings.replicas.len());
    write(&format!(
        "{} is valid: replica {name} of {count}\n",
        path.display()
    ))
}

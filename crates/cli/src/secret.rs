//! `quorate secret`: creates the cluster's secret.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_tls::Secret;

use crate::exit::Failure;
use crate::output::write;

const CREATE_HELP: &str = "\
Only its owner can read the file, and an existing file is never replaced. Give every replica a copy.

Example:
  quorate secret create quorate.secret";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write a new random secret to a file
    #[command(after_help = CREATE_HELP)]
    Create {
        /// The file to create, or `-` for standard output
        file: PathBuf,
    },
}

pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.command {
        Command::Create { file } => create(&file),
    }
}

fn create(path: &Path) -> Result<(), Failure> {
    let secret = Secret::generate_text().map_err(|error| Failure::Failed(error.to_string()))?;
    let line = format!("{secret}\n");
    if path == Path::new("-") {
        return write(&line);
    }
    write_new_file(path, &line).map_err(|error| {
        let path = path.display();
        Failure::Failed(match error.kind() {
            io::ErrorKind::AlreadyExists => {
                format!("{path} exists, and a cluster may depend on it; use it, or choose another name")
            }
            _ => format!("cannot write {path}: {error}"),
        })
    })
}

fn write_new_file(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if written.is_err() {
        // An incomplete file would make the next attempt fail too.
        let _ = fs::remove_file(path);
    }
    written
}

//! `quorate serve`: runs one replica in this process.
//!
//! All settings are checked before any port or file is opened. SIGTERM and SIGINT shut down gracefully, and a
//! second signal exits at once. So does a fatal error, so that the peers notice and fail over.

use quorate::ServeArgs;
pub(crate) use quorate::unstable::{read_settings, run_replica, to_failure};
use quorate_config::environment::Environment;
pub(crate) use quorate_process::setup::raise_open_files_limit;
pub(crate) use quorate_process::{flags, log};

use crate::exit::Failure;

const AFTER_HELP: &str = "\
Without arguments, this runs a single replica that serves the etcd API on 127.0.0.1:2379.

Example: run `quorate secret create quorate.secret` once, and copy that file to three hosts. On each, with its own --name:
  quorate serve --name a --replicas a=10.0.0.1,b=10.0.0.2,c=10.0.0.3 --data-dir /var/lib/quorate/data \\
    --secret-file quorate.secret

On SIGTERM the replica transfers leadership, finishes running requests and exits. `quorate config` prints a sample
configuration file.";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    #[command(flatten)]
    replica: ServeArgs,
}

pub(crate) fn run(arguments: Arguments, environment: &Environment) -> Result<(), Failure> {
    quorate::unstable::serve(arguments.replica, environment)
}

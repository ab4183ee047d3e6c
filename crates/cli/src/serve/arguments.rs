//! The flags of `serve`.

use std::path::PathBuf;

use clap::Args;

use super::values::Values;

const AFTER_HELP: &str = "\
Without arguments, this runs a single replica that serves the etcd API on 127.0.0.1:2379.

Example, on each of three hosts with its own --name:
  quorate serve --name a --replicas a=10.0.0.1,b=10.0.0.2,c=10.0.0.3 --data-dir /var/lib/quorate/data

On SIGTERM the replica transfers leadership, finishes running requests and exits. `quorate config` prints a sample
configuration file.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// A TOML file with settings; flags and environment variables override it
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub(super) config: Option<PathBuf>,

    /// Exit when this process, which must be the parent, exits
    #[arg(long, value_name = "PID", hide = true)]
    pub(super) stop_with_parent: Option<u32>,

    #[command(flatten)]
    pub(super) flags: Values,
}

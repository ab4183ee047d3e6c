//! The command line of a program that embeds a replica.

pub(crate) mod local_cluster;
pub(crate) mod run;
pub(crate) mod serve;
pub(crate) mod stderr;

use std::io::{self, Write as _};

use clap::Parser;
use quorate_process::exit::Failure;
use quorate_process::signals::Signals;

use crate::coordinator::Builder;
use local_cluster::LocalCluster;
use serve::ServeArgs;

/// The commands of a program that embeds a replica.
///
/// Call [`Self::main`], or flatten this into your own clap subcommands and call [`Self::run`].
#[derive(Debug, Parser)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub enum Program {
    /// Run one replica
    Serve(ServeArgs),
    /// Run three replicas on this machine, with temporary data, until Ctrl-C
    #[non_exhaustive]
    Dev {
        /// The port at which clients reach a running replica
        #[arg(long, default_value_t = 2379, value_parser = clap::value_parser!(u16).range(1..))]
        port: u16,
    },
}

impl Program {
    /// Parses the command line, and calls [`Self::run`].
    pub fn main(configure: impl FnOnce(Builder) -> Builder) -> ! {
        Self::parse().run(configure)
    }

    /// Runs the command, and exits. [`ServeArgs::run`] explains `configure`. Call this outside any runtime.
    pub fn run(self, configure: impl FnOnce(Builder) -> Builder) -> ! {
        match self {
            Self::Serve(arguments) => arguments.run(configure),
            Self::Dev { port } => match dev(port) {
                Ok(()) => std::process::exit(0),
                Err(failure) => serve::exit(&failure),
            },
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn dev(port: u16) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::Failed(quorate_types::format_error_chain(&error));
    let (mut signals, program) = (Signals::new()?, std::env::current_exe().map_err(failed)?);
    let cluster = tokio::select! {
        cluster = LocalCluster::start(&program) => cluster.map_err(failed)?,
        _ = signals.next() => return Ok(()),
    };
    let balancer = cluster.balancer(port).await.map_err(failed)?;
    let mut out = io::stdout();
    cluster.describe(&mut out)?;
    let (clients, console) = (balancer.client_address(), balancer.console_address());
    writeln!(out, "any running replica: {clients}, console http://{console}/")?;
    writeln!(out, "export QUORATE_SEEDS={}", cluster.seeds().join(","))?;
    tokio::select! {
        biased;
        _ = signals.next() => {}
        // The data and the logs stay until the user stops the command.
        () = cluster.report_exits() => { signals.next().await; }
    }
    Ok(())
}

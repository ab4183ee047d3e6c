//! `quorate kubernetes`: the commands that the Helm chart and the kustomize manifests run. Each can be
//! interrupted and run again.

mod api;
mod auth;
mod check;
mod claims;
mod installation;
mod objects;
mod plan;
mod preflight;
mod prepare;
mod progress;
mod rebuild;
mod rebuilder;
mod reconcile;
mod records;
mod steps;

use futures_util::FutureExt;

use crate::exit::Failure;
use crate::signals::Signals;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Make the members match a StatefulSet's size, and replace its outdated pods without losing quorum
    #[command(after_help = "\
The StatefulSet must have the update strategy OnDelete, and 3 or 5 replicas. A member is removed only if its ordinal is
beyond that size, never because it is unreachable. Its volume claim is then deleted.")]
    Reconcile(reconcile::Arguments),
    /// Before a StatefulSet changes: check its settings, restore or recovery, and remove the members whose pods it will delete
    Preflight(preflight::Arguments),
    /// Restore or recover this pod's data directory, once, as an init container
    Prepare(prepare::Arguments),
}

/// Runs one command.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    // The first process of a container ignores signals that it does not handle.
    let mut signals = Signals::new()?;
    let command = match &arguments.command {
        Command::Reconcile(arguments) => reconcile::run(arguments).boxed_local(),
        Command::Preflight(arguments) => preflight::run(arguments).boxed_local(),
        Command::Prepare(arguments) => prepare::run(arguments).boxed_local(),
    };
    tokio::select! {
        result = command => result,
        _ = signals.next() => Err(Failure::Unavailable("interrupted; run the command again to continue".to_owned())),
    }
}

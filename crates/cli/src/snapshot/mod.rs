//! `quorate snapshot`: saves, inspects and restores backups.

mod save;
mod source;
mod view;

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use quorate::backup::{inspect, restore};
use quorate::{Coordinator, MemberName};

use crate::connect::Connection;
use crate::exit::Failure;
use crate::output::{Format, Output};
use crate::serve;
use source::Source;
use view::{RestoredView, View};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one, parsed once")]
enum Command {
    /// Save a backup of a running cluster, with every write acknowledged so far
    #[command(after_help = "\
A file is read back and verified before it gets its name. A backup on standard output is not: verify it with
`quorate snapshot inspect` where it is stored.

Examples:
  quorate snapshot save /backup/monday.snap --seeds 10.0.0.1:2379
  quorate snapshot save - | gzip > monday.snap.gz")]
    Save(Save),
    /// Verify a backup and show its contents, without a cluster
    #[command(after_help = "\
This also reads a file that `etcdctl snapshot save` saved from a Quorate replica.

Example:
  quorate snapshot inspect /backup/monday.snap --output json")]
    Inspect(Inspect),
    /// Create one replica's data directory for a new cluster from a backup
    #[command(after_help = "\
Example, on each of three hosts with its own --name and the same file and list:
  quorate snapshot restore monday.snap --data-dir /var/lib/quorate/data --name a \\
    --replicas a=10.0.0.1,b=10.0.0.2,c=10.0.0.3
Then run `quorate serve` on each with the same list.

Restore each directory only once. If a replica loses its directory after the new cluster has run, do not restore that
replica alone: it would lack writes that it acknowledged. Restore the whole cluster again, with another --token.")]
    Restore(Restore),
}

#[derive(Debug, clap::Args)]
struct Save {
    /// The file to create, or - for standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
struct Inspect {
    /// The backup, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, clap::Args)]
struct Restore {
    /// The backup, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The replica's data directory, which must be empty or missing
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The replica's name in the list
    #[arg(long, value_name = "NAME")]
    name: String,
    /// All replicas of the new cluster, separated by commas, as for `serve`: NAME=HOST or NAME=HOST:CLIENTS/PEERS/LIVENESS
    #[arg(long, value_name = "LIST")]
    replicas: String,
    /// Gives a repeated restore of the same file and list a different cluster ID; use the same text on each replica
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    token: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

/// Runs one command.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.command {
        Command::Save(save) => save::run(&save.file, save.force, &save.connection).await,
        Command::Inspect(wanted) => {
            let source = Source::open(&wanted.file, None)?;
            let contents = inspect(source.path()).map_err(|error| source.failure(&error))?;
            let view = View::of(&wanted.file, &contents);
            let format = wanted.output;
            Output { format }.result(&view, || view.show())
        }
        Command::Restore(wanted) => self::restored(wanted).await,
    }
}

async fn restored(wanted: Restore) -> Result<(), Failure> {
    let listed = serve::parse_list(&wanted.replicas, None);
    let listed = listed.map_err(|why| Failure::Usage(format!("--replicas: {why}")))?;
    // Reject now what `serve` would reject later.
    let start = Coordinator::builder()
        .name(&wanted.name)
        .replicas(listed.clone())
        .data_dir(&wanted.data_dir);
    start.check().map_err(|error| serve::failure(&error))?;
    let name = MemberName::new(wanted.name).map_err(|error| Failure::Usage(error.to_string()))?;
    let token = wanted.token.unwrap_or_default();
    let source = Source::open(&wanted.file, Some(&wanted.data_dir))?;
    let restored = restore(source.path(), &wanted.data_dir, &name, &listed, &token).await;
    let restored = restored.map_err(|error| source.failure(&error))?;
    let view = RestoredView::of(&name, &wanted.data_dir, &restored);
    let format = wanted.output;
    Output { format }.result(&view, || view.show())
}

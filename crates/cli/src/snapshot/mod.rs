//! `quorate snapshot`: saves, inspects, restores and exports backups.

mod destination;
mod etcd;
mod export;
mod prefixes;
mod restore;
mod retention;
mod save;
mod source;
mod target;
mod temporary;
mod view;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use quorate::unstable::backup::{LoadedBackup, inspect};
use quorate_config::environment::Environment;
use quorate_import::is_etcd_file;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::{Format, Output};
use etcd::EtcdSnapshotView;
pub(crate) use restore::{RestoreOptions, restore};
use retention::Retention;
use source::BackupSource;
use view::BackupView;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "only one value is ever created")]
enum Command {
    /// Save a backup of a running cluster, with every write acknowledged so far
    #[command(after_help = "\
The backup is written to a temporary file, read back and verified, and then renamed. A backup that goes to a pipe
or to standard output is not verified: run `quorate snapshot inspect` on the stored copy.

Examples:
  quorate snapshot save /backup/monday.snap --seeds 10.0.0.1:2379
  quorate snapshot save /backup --keep 24
  quorate snapshot save - | gzip > monday.snap.gz")]
    Save(Save),
    /// Verify a backup and show its contents, without a cluster
    #[command(after_help = "\
This also reads a file that `etcdctl snapshot save` saved from a Quorate replica, or from etcd 3.4 to 3.7.

Examples:
  quorate snapshot inspect /backup/monday.snap --output json
  quorate snapshot inspect /backup/monday.snap --depth 2")]
    Inspect(Inspect),
    /// Create one replica's data directory for a new cluster from a backup, or from a snapshot of etcd
    #[command(after_help = "\
Example, on each of three hosts with its own --name and the same file and list:
  quorate snapshot restore monday.snap --data-dir /var/lib/quorate/data --name a \\
    --replicas a=10.0.0.1,b=10.0.0.2,c=10.0.0.3
Then run `quorate serve` on each with the same list. The three flags default to the settings of `serve`, from --config and
the QUORATE_* variables. For members that start with etcd's flags, give etcdutl's --initial-cluster instead of --replicas.

Before it serves, the new cluster raises its revision and compacts the history, so that clients that resume a watch read
the keys again. If the restore fails, no replica starts on the directory until a restore has succeeded.

Restore each directory only once. If a replica loses its directory after the new cluster has run, start it empty. To go
back to the backup, restore the whole cluster again, with another --token.")]
    Restore(restore::Arguments),
    /// Convert a backup into a snapshot that etcd restores, with its keys, history, leases, users and roles
    #[command(after_help = "\
Data that etcd cannot store, such as the catalog, is left out and listed on standard error.

Example:
  quorate snapshot export monday.snap etcd.db")]
    Export(export::Export),
}

#[derive(Debug, clap::Args)]
struct Save {
    /// The file to create, a pipe, or - for standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Treat FILE as a directory: save quorate-TIME.snap in it, then delete all but the newest COUNT of such files from this cluster. The volume must hold one more
    #[arg(long, value_name = "COUNT", conflicts_with = "force")]
    keep: Option<NonZeroUsize>,
    /// With --keep, also count and delete the backups of other cluster ids, as from before a restore, except the newest of each. Only for a prefix that no other running cluster uses
    #[arg(long, requires = "keep")]
    prune_other_clusters: bool,
    /// With --keep, name the files TEXT-TIME.snap. Clusters that share a directory can use it to tell their files apart
    #[arg(
        long,
        env = "QUORATE_BACKUP_PREFIX",
        value_name = "TEXT",
        default_value = "quorate",
        value_parser = retention::parse_prefix
    )]
    prefix: String,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Debug, clap::Args)]
struct Inspect {
    /// The backup, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Instead of the summary, list the sizes of the keys and their history by prefix, down to this many parts between slashes
    #[arg(long, value_name = "PARTS", value_parser = clap::value_parser!(u8).range(1..))]
    depth: Option<u8>,
    /// Accept an etcd database without a valid checksum, such as a stopped member's member/snap/db
    #[arg(long)]
    skip_hash_check: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

pub(crate) async fn run(arguments: Arguments, environment: &Environment) -> Result<(), Failure> {
    match arguments.command {
        Command::Save(save) => match save.keep {
            Some(keep) => {
                let retention = Retention {
                    directory: &save.file,
                    prefix: &save.prefix,
                    keep: keep.get(),
                    prunes_other_clusters: save.prune_other_clusters,
                };
                save::run_in_directory(&retention, &save.connection).await
            }
            None => save::run(&save.file, save.force, &save.connection).await,
        },
        Command::Inspect(arguments) => run_inspect(&arguments),
        Command::Restore(arguments) => restore::run(arguments, environment).await,
        Command::Export(arguments) => export::run(&arguments).await,
    }
}

fn run_inspect(arguments: &Inspect) -> Result<(), Failure> {
    let source = BackupSource::open(&arguments.file, None)?;
    let output = Output {
        format: arguments.output,
    };
    if is_etcd_file(source.path()) {
        let snapshot = etcd::read(&source, arguments.skip_hash_check)?;
        if let Some(depth) = arguments.depth {
            let backup = LoadedBackup::imported(snapshot.image, &snapshot.sha256);
            return output.print_rows(&prefixes::group(&backup, depth.into()));
        }
        let view = EtcdSnapshotView::of(&arguments.file, &snapshot, !arguments.skip_hash_check);
        return output.print(&view, || view.show());
    }
    let backup = LoadedBackup::read(source.path()).map_err(|error| source.failure(&error))?;
    if let Some(depth) = arguments.depth {
        return output.print_rows(&prefixes::group(&backup, depth.into()));
    }
    let view = BackupView::of(&arguments.file, &backup);
    output.print(&view, || view.show())
}

/// Checks that a backup, or a snapshot of etcd, can be restored.
pub(crate) fn verify(file: &Path) -> Result<(), Failure> {
    let source = BackupSource::File(file);
    if is_etcd_file(file) {
        etcd::read(&source, false).map(drop)
    } else {
        inspect(file).map(drop).map_err(|error| source.failure(&error))
    }
}

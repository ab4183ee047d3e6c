//! `quorate snapshot`: saves, inspects, restores and exports backups.

mod destination;
mod etcd;
mod export;
mod prefixes;
mod retention;
mod save;
mod source;
mod target;
mod temporary;
mod view;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use quorate::unstable::backup::{LoadedBackup, inspect};
use quorate::{Coordinator, MemberName};
use quorate_import::is_etcd_file;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::{Format, Output, print_note};
use crate::serve;
use etcd::EtcdSnapshotView;
use retention::Retention;
use source::BackupSource;
use view::{BackupView, RestoredView, format_size};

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
Then run `quorate serve` on each with the same list. For members that start with etcd's flags, give etcdutl's
--initial-cluster instead of --replicas.

Before it serves, the new cluster raises its revision and compacts the history, so that clients that resume a watch read
the keys again. A snapshot of etcd keeps both, for a swap; if etcd has written since, add --bump-revision.

Restore each directory only once. If a replica loses its directory after the new cluster has run, do not restore that
replica alone: it would lack writes that it acknowledged. Restore the whole cluster again, with another --token.")]
    Restore(RestoreArguments),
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
    /// Treat FILE as a directory: save quorate-TIME.snap in it, then delete all but the newest COUNT of such files and the newest of each other cluster id. The volume must hold one more
    #[arg(long, value_name = "COUNT", conflicts_with = "force")]
    keep: Option<NonZeroUsize>,
    /// With --keep, name the files TEXT-TIME.snap. Clusters that share a directory need different prefixes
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

/// [`RestoreArguments`] describes the fields.
#[derive(Debug)]
pub(crate) struct RestoreOptions {
    pub(crate) file: PathBuf,
    pub(crate) data_dir: PathBuf,
    pub(crate) name: String,
    pub(crate) replicas: String,
    pub(crate) token: Option<String>,
    pub(crate) bump_revision: Option<u64>,
    /// Whether the new cluster raises its revision to the clock. By default it does, except for a snapshot of etcd.
    pub(crate) raise_revision: Option<bool>,
    pub(crate) skip_hash_check: bool,
    pub(crate) output: Format,
}

#[derive(Debug, clap::Args)]
struct RestoreArguments {
    /// The backup, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The replica's data directory, which must be missing, or empty except for etcd's data. Without --replicas, the default is NAME.etcd
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The replica's name in the list. Without --replicas, the default is `default`
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// All replicas of the new cluster, separated by commas, as for `serve`: NAME=HOST or NAME=HOST:CLIENTS/PEERS/LIVENESS
    #[arg(long, value_name = "LIST", requires_all = ["name", "data_dir"])]
    replicas: Option<String>,
    /// Instead of --replicas, for members that start with etcd's flags: NAME=PEER_URL, separated by commas
    #[arg(long, value_name = "LIST", conflicts_with = "replicas")]
    initial_cluster: Option<String>,
    /// This member's peer URL, which must match --initial-cluster
    #[arg(long, value_name = "URLS", conflicts_with = "replicas")]
    initial_advertise_peer_urls: Option<String>,
    /// Gives a repeated restore of the same file and list a different cluster ID; use the same text on each replica
    #[arg(long, visible_alias = "initial-cluster-token", value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    token: Option<String>,
    /// Ignored: the log is always in the data directory
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// Add exactly this to the revision, instead of the default raise; use the same amount on each replica
    #[arg(long, value_name = "AMOUNT", requires = "mark_compacted", value_parser = clap::value_parser!(u64).range(1..))]
    bump_revision: Option<u64>,
    /// Compact at the bumped revision, so that watchers read the keys again instead of missing writes
    #[arg(long, requires = "bump_revision")]
    mark_compacted: bool,
    /// Keep the revision and the history. A client that resumes a watch can then miss writes
    #[arg(long, conflicts_with = "bump_revision")]
    keep_history: bool,
    /// Accept an etcd database without a valid checksum, such as a stopped member's member/snap/db
    #[arg(long)]
    skip_hash_check: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

impl RestoreArguments {
    /// Fills in etcdutl's defaults.
    fn resolve(self) -> Result<RestoreOptions, Failure> {
        let name = self.name.unwrap_or_else(|| "default".to_owned());
        let data_dir = self.data_dir.unwrap_or_else(|| format!("{name}.etcd").into());
        let (name, replicas) = match self.replicas {
            Some(replicas) => (name, replicas),
            None => {
                let (list, own_urls) = (
                    self.initial_cluster.as_deref(),
                    self.initial_advertise_peer_urls.as_deref(),
                );
                quorate_config::etcd::replicas_from_etcdutl_flags(&name, list, own_urls)
                    .map_err(Failure::Usage)?
            }
        };
        if self.wal_dir.is_some() {
            print_note("ignoring --wal-dir: the log is always in the data directory");
        }
        Ok(RestoreOptions {
            file: self.file,
            data_dir,
            name,
            replicas,
            token: self.token,
            bump_revision: self.bump_revision,
            raise_revision: (self.keep_history || self.bump_revision.is_some()).then_some(false),
            skip_hash_check: self.skip_hash_check,
            output: self.output,
        })
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.command {
        Command::Save(save) => match save.keep {
            Some(keep) => {
                let retention = Retention {
                    directory: &save.file,
                    prefix: &save.prefix,
                    keep: keep.get(),
                };
                save::run_in_directory(&retention, &save.connection).await
            }
            None => save::run(&save.file, save.force, &save.connection).await,
        },
        Command::Inspect(arguments) => run_inspect(&arguments),
        Command::Restore(arguments) => restore(arguments.resolve()?).await,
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

/// Creates one replica's data directory.
pub(crate) async fn restore(arguments: RestoreOptions) -> Result<(), Failure> {
    let members = quorate_config::parse_replicas(&arguments.replicas, None);
    let members = members.map_err(|why| Failure::Usage(format!("--replicas: {why}")))?;
    // Reject now what `serve` would reject later. A data directory does not depend on how the ports are protected.
    let start = Coordinator::builder()
        .name(&arguments.name)
        .replicas(members.clone())
        .open_peer_port(true)
        .open_client_port(true)
        .data_dir(&arguments.data_dir);
    start.check().map_err(|error| serve::to_failure(&error))?;
    let name = MemberName::new(arguments.name).map_err(|error| Failure::Usage(error.to_string()))?;
    target::warn_if_misplaced(&arguments.data_dir);
    let token = arguments.token.unwrap_or_default();
    let source = BackupSource::open(&arguments.file, Some(&arguments.data_dir))?;
    let is_import = is_etcd_file(source.path());
    let mut backup = if is_import {
        let snapshot = etcd::read(&source, arguments.skip_hash_check)?;
        let origin = snapshot.origin();
        LoadedBackup::imported(snapshot.image, &origin)
    } else {
        LoadedBackup::read(source.path()).map_err(|error| source.failure(&error))?
    };
    let raises_revision = arguments.raise_revision.unwrap_or(!is_import);
    if raises_revision {
        backup = backup.with_raised_revisions();
    }
    if let Some(amount) = arguments.bump_revision {
        let too_large = || Failure::Usage(format!("--bump-revision: {amount} is too large; try 1000000000"));
        backup = backup.with_bumped_revisions(amount).ok_or_else(too_large)?;
    }
    if is_import {
        print_note(&format!(
            "writing the data directory; keys and history take {} of memory, and puts are rejected unless \
             --quota-backend-bytes is above that",
            format_size(backup.image().kv_bytes())
        ));
    }
    // The process ends soon, and that frees a large state much faster.
    let backup = std::mem::ManuallyDrop::new(backup);
    let restored = backup.restore(&arguments.data_dir, &name, &members, &token).await;
    let restored = restored.map_err(|error| source.failure(&error))?;
    let view = RestoredView::of(
        &name,
        &arguments.data_dir,
        &restored,
        backup.image().kv_revision(),
        raises_revision,
    );
    let format = arguments.output;
    Output { format }.print(&view, || view.show())
}

//! `quorate snapshot restore`: creates one replica's data directory.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use quorate::unstable::backup::{LoadedBackup, mark_unfinished_restore};
use quorate::{Coordinator, MemberConfig, MemberName};
use quorate_config::environment::Environment;
use quorate_config::etcd::replicas_from_etcdutl_flags;
use quorate_config::{RawSettings, Settings, parse_replicas};
use quorate_import::is_etcd_file;
use quorate_types::format_error_chain;

use super::source::BackupSource;
use super::view::{RestoredView, format_size};
use super::{etcd, target};
use crate::exit::Failure;
use crate::output::{Format, Output, print_note};
use crate::serve;

const NO_DATA_DIR: &str = "name the data directory of `quorate serve` with --data-dir; that of the systemd unit is \
    /var/lib/quorate/data";

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The backup, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The replica's data directory, which must be missing, or empty except for etcd's data. The default is the setting of `serve`, or else NAME.etcd
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The replica's name in the list. The default is the setting of `serve`, or else `default`
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// All replicas of the new cluster, separated by commas, as for `serve`: NAME=HOST or NAME=HOST:CLIENTS/PEERS/LIVENESS
    #[arg(long, value_name = "LIST")]
    replicas: Option<String>,
    /// The configuration file of `serve`, for the name, the replicas and the data directory; flags and environment variables override it
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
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
    /// Keep the revision and the history, as for a swap from etcd. If the file lacks any write, a client that resumes a watch can then miss writes
    #[arg(long, conflicts_with = "bump_revision")]
    keep_history: bool,
    /// Accept an etcd database without a valid checksum, such as a stopped member's member/snap/db
    #[arg(long)]
    skip_hash_check: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

/// [`Arguments`] describes the fields.
#[derive(Debug)]
pub(crate) struct RestoreOptions {
    pub(crate) file: PathBuf,
    pub(crate) data_dir: PathBuf,
    pub(crate) name: String,
    pub(crate) members: Vec<MemberConfig>,
    pub(crate) token: Option<String>,
    pub(crate) bump_revision: Option<u64>,
    /// Whether the new cluster raises its revision to the clock.
    pub(crate) raises_revision: bool,
    pub(crate) skip_hash_check: bool,
    pub(crate) output: Format,
}

/// The replica's name, the members of its cluster, and its data directory.
type Replica = (String, Vec<MemberConfig>, PathBuf);

impl Arguments {
    fn replica(&self, environment: &Environment) -> Result<Replica, String> {
        if let (Some(name), Some(list), Some(data_dir)) = (&self.name, &self.replicas, &self.data_dir) {
            let members = parse_replicas(list, None).map_err(|why| format!("--replicas: {why}"))?;
            return Ok((name.clone(), members, data_dir.clone()));
        }
        let is_set = |variable| environment.get(variable).is_some();
        let has_settings = self.replicas.is_some()
            || self.config.is_some()
            || is_set("QUORATE_REPLICAS")
            || is_set("QUORATE_PEERS_DNS");
        if has_settings && self.initial_cluster.is_none() && self.initial_advertise_peer_urls.is_none() {
            return self.replica_from_settings(environment);
        }
        // No replica of this host would look in etcdutl's default directory.
        if self.data_dir.is_none() && (has_settings || is_set(target::DATA_DIR_VARIABLE)) {
            return Err(NO_DATA_DIR.to_owned());
        }
        self.replica_from_etcdutl_flags()
    }

    /// Takes what the flags omit from where `serve` does.
    fn replica_from_settings(&self, environment: &Environment) -> Result<Replica, String> {
        let mut flags = RawSettings::default();
        for (flag, value) in [
            ("name", self.name.as_ref().map(OsString::from)),
            ("replicas", self.replicas.as_ref().map(OsString::from)),
            ("data-dir", self.data_dir.as_ref().map(OsString::from)),
        ] {
            if let Some(value) = value {
                flags.set(flag, value, format!("--{flag}"));
            }
        }
        let settings = Settings::read(flags, environment, self.config.as_deref())?;
        if settings.lacks_data_dir {
            return Err(NO_DATA_DIR.to_owned());
        }
        Ok((settings.name, settings.replicas, settings.data_dir))
    }

    /// Fills in etcdutl's defaults.
    fn replica_from_etcdutl_flags(&self) -> Result<Replica, String> {
        let name = self.name.as_deref().unwrap_or("default");
        let data_dir = self
            .data_dir
            .clone()
            .unwrap_or_else(|| format!("{name}.etcd").into());
        let (list, own_urls) = (
            self.initial_cluster.as_deref(),
            self.initial_advertise_peer_urls.as_deref(),
        );
        let (name, list) = replicas_from_etcdutl_flags(name, list, own_urls)?;
        Ok((name, parse_replicas(&list, None)?, data_dir))
    }
}

pub(super) async fn run(arguments: Arguments, environment: &Environment) -> Result<(), Failure> {
    let (name, members, data_dir) = match arguments.replica(environment) {
        Ok(replica) => replica,
        Err(why) => {
            // A script may start the replica after a mistake in the flags too.
            if let Some(data_dir) = &arguments.data_dir {
                mark_unfinished(data_dir)?;
            }
            return Err(Failure::Usage(why));
        }
    };
    if arguments.wal_dir.is_some() {
        print_note("ignoring --wal-dir: the log is always in the data directory");
    }
    let options = RestoreOptions {
        file: arguments.file,
        data_dir,
        name,
        members,
        token: arguments.token,
        bump_revision: arguments.bump_revision,
        raises_revision: !arguments.keep_history && arguments.bump_revision.is_none(),
        skip_hash_check: arguments.skip_hash_check,
        output: arguments.output,
    };
    restore(options).await
}

fn mark_unfinished(data_dir: &Path) -> Result<(), Failure> {
    mark_unfinished_restore(data_dir).map_err(|error| Failure::Failed(format_error_chain(&error)))
}

/// Creates one replica's data directory. After a failure, no replica starts empty there.
pub(crate) async fn restore(options: RestoreOptions) -> Result<(), Failure> {
    mark_unfinished(&options.data_dir)?;
    // Reject now what `serve` would reject later. A data directory does not depend on how the ports are protected.
    let start = Coordinator::builder()
        .name(&options.name)
        .replicas(options.members.clone())
        .open_peer_port(true)
        .open_client_port(true)
        .data_dir(&options.data_dir);
    start.check().map_err(|error| serve::to_failure(&error))?;
    let name = MemberName::new(options.name).map_err(|error| Failure::Usage(error.to_string()))?;
    target::warn_if_misplaced(&options.data_dir);
    let token = options.token.unwrap_or_default();
    let source = BackupSource::open(&options.file, Some(&options.data_dir))?;
    let is_import = is_etcd_file(source.path());
    let mut backup = if is_import {
        let snapshot = etcd::read(&source, options.skip_hash_check)?;
        let origin = snapshot.origin();
        LoadedBackup::imported(snapshot.image, &origin)
    } else {
        LoadedBackup::read(source.path()).map_err(|error| source.failure(&error))?
    };
    if options.raises_revision {
        backup = backup.with_raised_revisions();
    }
    if let Some(amount) = options.bump_revision {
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
    let restored = backup
        .restore(&options.data_dir, &name, &options.members, &token)
        .await;
    let restored = restored.map_err(|error| source.failure(&error))?;
    let view = RestoredView::of(
        &name,
        &options.data_dir,
        &restored,
        backup.image().kv_revision(),
        options.raises_revision,
    );
    let format = options.output;
    Output { format }.print(&view, || view.show())
}

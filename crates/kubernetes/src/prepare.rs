//! The init container that replaces a pod's data in a rebuild: a restore from a backup, or a recovery from
//! one surviving pod after quorum loss. It never deletes data. `KEY` identifies the rebuild. The volume
//! holds:
//!
//! ```text
//! data/             the data directory
//! restoring/data/   a restore that is being written
//! replaced/KEY/     the data directory as it was before
//! KEY.done          the rebuild has finished with this volume
//! KEY-TIME.failed   why the attempt that started at this time failed
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use futures_util::future::LocalBoxFuture;
use quorate::MemberName;
use quorate::unstable::recovery::Recovery;
use quorate_config::parse_replicas;
use quorate_types::format_error_chain;

use crate::error::Error;
use crate::log::log_line;
use crate::progress::RebuildProgress;

/// A rebuild, as one pod's init container sees it.
#[derive(Debug)]
pub struct Options {
    /// Identifies the rebuild in the names of marker files.
    pub key: String,
    /// The rebuild's record in the ConfigMap.
    pub progress: RebuildProgress,
    /// For a restore, the backup.
    pub restore: Option<PathBuf>,
    /// What to add to the backup's revision before the new cluster raises it; 0 keeps the revision.
    pub bump_revision: Option<u64>,
    /// For a recovery, the pod whose data is kept.
    pub survivor: Option<String>,
    /// The name of this pod.
    pub name: String,
    /// The domain of the StatefulSet's headless service.
    pub peers_dns: Option<String>,
    /// The data directory, below the root of its volume.
    pub data_dir: PathBuf,
    /// Creates a data directory from a backup.
    pub restore_backup: fn(Restore) -> LocalBoxFuture<'static, Result<(), Error>>,
}

/// The arguments of [`Options::restore_backup`].
#[derive(Debug)]
pub struct Restore {
    /// The backup, or a snapshot of etcd.
    pub file: PathBuf,
    /// The directory to create.
    pub data_dir: PathBuf,
    /// This replica's name.
    pub name: String,
    /// The new cluster, as for `--replicas`.
    pub replicas: String,
    /// Makes the new cluster's id unique.
    pub token: String,
    /// See [`Options::bump_revision`].
    pub bump_revision: Option<u64>,
}

/// Replaces this pod's data if the rebuild is pending for it. Returns [`Error::Retry`] if it must wait.
pub async fn run(options: &Options) -> Result<(), Error> {
    let Options {
        key, name, progress, ..
    } = options;
    let data_dir = std::path::absolute(&options.data_dir).map_err(io_error("find", &options.data_dir))?;
    let volume = data_dir
        .parent()
        .ok_or_else(|| Error::Usage("--data-dir: name a directory in the volume".to_owned()))?;
    if let Some(why) = &progress.failure {
        // Fail: pods without data would form an empty cluster that clients mistake for the restored one.
        if options.restore.is_some() && !exists(&data_dir)? {
            return Err(Error::Failed(format!(
                "this pod has no data, and the restore has failed: {why}"
            )));
        }
        log_line(&format!("{key} has failed; the data directory stays as it is"));
        return Ok(());
    }
    let done = volume.join(format!("{key}.done"));
    let is_pending = progress.pending.contains(name);
    // On a copied volume, the `.done` marker is from a recovery of the original cluster, so remove it.
    if is_pending && options.survivor.is_some() && exists(&done)? && is_copied_volume(options, &data_dir) {
        remove_marker(&done, volume)?;
    }
    if !is_pending || exists(&done)? {
        log_line(&format!(
            "{key} has been done before; the data directory stays as it is"
        ));
        return write_marker(&done, "", volume);
    }
    // One pod goes first, and the others keep their data until it has succeeded.
    let first = options.survivor.as_ref().or(progress.pods.first());
    match first.filter(|first| progress.pending.contains(first)) {
        Some(first) if first != name => Err(Error::Retry(format!(
            "{first} goes first; this pod keeps its data until then"
        ))),
        // This pod goes first, and gets only one attempt: the kubelet retries a failed init container, and a
        // later success would come after the rebuild was reported as failed.
        Some(_) => {
            let failed = volume.join(format!("{key}-{}.failed", progress.started_us.unwrap_or(0)));
            if exists(&failed)? {
                return Err(Error::Failed(
                    fs::read_to_string(&failed).map_err(io_error("read", &failed))?,
                ));
            }
            write_marker(&failed, "it was interrupted, or ran out of memory", volume)?;
            if let Err(error) = Box::pin(replace_data(options, &data_dir, volume)).await {
                // The marker exists already. Ignore a failure to update it, which would hide the real error.
                let _ = write_marker(&failed, &error.to_string(), volume);
                return Err(error);
            }
            write_marker(&done, "", volume)?;
            remove_marker(&failed, volume)
        }
        None => {
            Box::pin(replace_data(options, &data_dir, volume)).await?;
            write_marker(&done, "", volume)
        }
    }
}

async fn replace_data(options: &Options, data_dir: &Path, volume: &Path) -> Result<(), Error> {
    let Some(file) = &options.restore else {
        return if options.survivor.as_ref() == Some(&options.name) {
            recover(options, data_dir).await
        } else {
            archive_data_dir(data_dir, volume, &options.key)
        };
    };
    // The old data is moved only after the restore has succeeded.
    let staging = volume.join("restoring");
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(io_error("remove", &staging))?;
    }
    let restored = staging.join("data");
    if let Err(error) = (options.restore_backup)(restore_request(options, file, &restored)).await {
        // Free the space, because the replica will continue with its old data.
        let _ = fs::remove_dir_all(&staging);
        return Err(error);
    }
    archive_data_dir(data_dir, volume, &options.key)?;
    fs::rename(&restored, data_dir).map_err(io_error("create", data_dir))?;
    sync(volume)
        .and_then(|()| fs::remove_dir(&staging))
        .map_err(io_error("remove", &staging))
}

impl Options {
    fn host(&self, pod: &str) -> Option<String> {
        Some(format!("{pod}.{}", self.peers_dns.as_ref()?.trim_matches('.')))
    }

    /// The pod's `NAME=HOST` entry for `--replicas`.
    fn entry(&self, pod: &str) -> Option<String> {
        Some(format!("{pod}={}", self.host(pod)?))
    }
}

/// Whether the volume was copied from another namespace: its stored peer address is not this pod's.
fn is_copied_volume(options: &Options, data_dir: &Path) -> bool {
    let (Some(host), Ok(recovery)) = (options.host(&options.name), open_recovery(options, data_dir)) else {
        return false;
    };
    let node = recovery.identity().node;
    let own = recovery.members().iter().find(|member| member.node == node);
    own.is_some_and(|member| !member.peer_address.starts_with(&host))
}

fn restore_request(options: &Options, file: &Path, data_dir: &Path) -> Restore {
    let progress = &options.progress;
    let entries = Vec::from_iter(progress.pods.iter().filter_map(|pod| options.entry(pod)));
    Restore {
        file: file.to_owned(),
        data_dir: data_dir.to_owned(),
        name: options.name.clone(),
        replicas: entries.join(","),
        token: format!("{} {}", options.key, progress.token),
        bump_revision: options.bump_revision,
    }
}

fn open_recovery(options: &Options, data_dir: &Path) -> Result<Recovery, Error> {
    let name = MemberName::new(&options.name).map_err(|error| Error::Usage(error.to_string()))?;
    Recovery::open(data_dir, &name).map_err(|error| Error::Failed(format_error_chain(&error)))
}

async fn recover(options: &Options, data_dir: &Path) -> Result<(), Error> {
    let name = &options.name;
    // The volume may be a copy from another namespace, so the member gets this pod's address.
    let listed = options.entry(name).map(|entry| parse_replicas(&entry, None));
    let listed = listed.transpose().map_err(Error::Usage)?.unwrap_or_default();
    let recovery = open_recovery(options, data_dir)?;
    let last = recovery.last();
    let recovered = recovery.run(listed.first()).await;
    let recovered = recovered.map_err(|error| Error::Failed(format_error_chain(&error)))?;
    log_line(&format!(
        "{name} is the new cluster {}, with everything up to index {} of term {}",
        recovered.cluster, last.index, last.term
    ));
    Ok(())
}

/// Moves the data directory to `replaced/KEY`.
fn archive_data_dir(data_dir: &Path, volume: &Path, key: &str) -> Result<(), Error> {
    if !exists(data_dir)? {
        return Ok(());
    }
    let replaced = volume.join("replaced");
    // An interrupted run may already have created a directory of this name.
    let mut target = replaced.join(key);
    while target.exists() {
        target.as_mut_os_string().push("-again");
    }
    fs::create_dir_all(&replaced)
        .and_then(|()| fs::rename(data_dir, &target))
        .and_then(|()| sync(&replaced))
        .and_then(|()| sync(volume))
        .map_err(io_error("move", data_dir))?;
    log_line(&format!("the old data is kept in {}", target.display()));
    Ok(())
}

fn exists(path: &Path) -> Result<bool, Error> {
    path.try_exists().map_err(io_error("read", path))
}

fn write_marker(marker: &Path, text: &str, volume: &Path) -> Result<(), Error> {
    fs::write(marker, text)
        .and_then(|()| sync(volume))
        .map_err(io_error("create", marker))
}

fn remove_marker(marker: &Path, volume: &Path) -> Result<(), Error> {
    fs::remove_file(marker)
        .and_then(|()| sync(volume))
        .map_err(io_error("remove", marker))
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn io_error(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let what = format!("cannot {verb} {}", path.display());
    move |error| Error::Failed(format!("{what}: {error}"))
}

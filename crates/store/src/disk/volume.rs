//! Diagnoses and repairs a data directory on which no store is open. Nothing here deletes data.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::{Mutex, MutexGuard};
use quorate_host::BoxFuture;
use quorate_types::format_error_chain;

use super::chunks::write_log;
use super::directory::{DirectoryPaths, make_directory, replace_file};
use super::lock::{DirectoryLock, displaced_error};
use super::open::{check_snapshots, surviving_metadata};
use super::options::DiskOptions;
use super::record::Record;
use super::replacement::{REPAIR_MARKER, REPAIRED_PREFIX};
use super::snapshot_dir::scan;
use super::staging::NewDirectory;
use super::store::DiskStore;
use super::threads::on_own_thread;
use super::torn::TornChunk;
use crate::error::{OpenError, free_bytes};
use crate::identity::{Identity, IdentityFile};
use crate::repair::Damage;
use crate::store::Vote;
use crate::volume::{Opened, REJOINED_LOG, Volume, latest_membership};

pub(crate) struct DiskVolume {
    directory: DirectoryPaths,
    replaces_etcd: bool,
    damaged: Mutex<Option<LockedDamage>>,
}

/// A damaged directory stays locked, so that it cannot change between the diagnosis and the repair.
struct LockedDamage {
    lock: DirectoryLock,
    torn: Option<TornChunk>,
}

impl DiskVolume {
    pub(crate) fn new(root: &Path, replaces_etcd: bool) -> Self {
        Self {
            directory: DirectoryPaths::new(root),
            replaces_etcd,
            damaged: Mutex::default(),
        }
    }

    fn damaged(&self) -> MutexGuard<'_, Option<LockedDamage>> {
        self.damaged.lock()
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DirectoryPaths) -> Result<T, OpenError> + Send + 'static,
    ) -> Result<T, OpenError> {
        let directory = self.directory.clone();
        let result = on_own_thread(move |_| work(&directory)).await;
        result.map_err(|error| OpenError::io("repairing", &self.directory.root, error))?
    }
}

impl Volume for DiskVolume {
    fn open(&self) -> BoxFuture<'_, Result<Opened, OpenError>> {
        Box::pin(async {
            let options = DiskOptions {
                has_reserve: true,
                ..DiskOptions::default()
            };
            let opening = DiskStore::open_as(&self.directory.root, options, self.replaces_etcd);
            let error = match opening.await {
                Err(error) if error.is_damage() => error,
                opened => return Ok(Opened::Intact(Arc::new(opened?))),
            };
            let (opened, locked) = self.run(|directory| diagnose(directory, error)).await?;
            *self.damaged() = Some(locked);
            Ok(opened)
        })
    }

    fn drop_torn_write(&self, vote: Vote) -> BoxFuture<'_, Result<(), OpenError>> {
        let damaged = self.damaged().take();
        Box::pin(self.run(move |directory| {
            let replaced = match damaged {
                Some(damaged) if damaged.lock.is_displaced() => Err(displaced_error()),
                Some(LockedDamage {
                    lock: _lock,
                    torn: Some(torn),
                }) => torn.replace_with(vote, directory),
                _ => Err(io::Error::other("it has no torn write")),
            };
            replaced.map_err(|error| OpenError::io("repairing", &directory.log, error))
        }))
    }

    fn set_aside(&self, identity: Identity) -> BoxFuture<'_, Result<(), OpenError>> {
        let lock = self.damaged().take().map(|damaged| damaged.lock);
        Box::pin(self.run(move |directory| {
            let lock = lock.map_or_else(|| DirectoryLock::acquire(&directory.root), Ok)?;
            if lock.is_displaced() {
                return Err(OpenError::io("repairing", &directory.root, displaced_error()));
            }
            let file = IdentityFile {
                incarnation: identity.incarnation,
                identity: Some(identity),
                boots: 0,
            };
            let new = NewDirectory::stage(&directory.root, lock, file, |new| {
                // Only the parts that the replacement has are moved aside.
                make_directory(&new.metadata)?;
                write_log(&new.log, [Record::Checkpoint(REJOINED_LOG)])?;
                replace_file(&new.root.join(REPAIR_MARKER), b"")
                    .map_err(|error| OpenError::io("writing to", &new.root, error))
            })?;
            new.finish().map(drop)
        }))
    }

    fn kept(&self) -> BoxFuture<'_, Vec<PathBuf>> {
        let listed = self.run(|directory| {
            let is_kept =
                |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with(REPAIRED_PREFIX);
            Ok(entries(&directory.root)
                .filter(is_kept)
                .map(|entry| entry.path())
                .collect())
        });
        Box::pin(async { listed.await.unwrap_or_default() })
    }

    fn missing_space(&self) -> BoxFuture<'_, u64> {
        let missing = self.run(|directory| {
            let files = entries(&directory.log).chain(entries(&directory.snapshots));
            let used: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
            Ok(used.saturating_sub(free_bytes(&directory.root)))
        });
        Box::pin(async { missing.await.unwrap_or_default() })
    }

    fn unlock(&self) {
        *self.damaged() = None;
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

/// Fails with `error` if the directory's cluster is unknown.
fn diagnose(directory: &DirectoryPaths, error: OpenError) -> Result<(Opened, LockedDamage), OpenError> {
    let lock = DirectoryLock::acquire(&directory.root)?;
    let stored = surviving_metadata(directory)?;
    let Some(identity) = stored.identity.and_then(|file| file.identity) else {
        return Err(error);
    };
    let snapshots = scan(&directory.snapshots).unwrap_or_default();
    let snapshot = snapshots.newest.as_ref().map(|(snapshot, _)| snapshot);
    let torn = TornChunk::find(&directory.log, &error).filter(|torn| {
        check_snapshots(directory, torn.readable.view.state(), &snapshots, stored.snapshot).is_ok()
    });
    let entry = torn.as_ref().and_then(|torn| torn.readable.membership.as_ref());
    let damage = Damage {
        what: format_error_chain(&error),
        identity,
        membership: latest_membership(&stored.memberships, snapshot, entry),
        torn: torn
            .as_ref()
            .map(|torn| torn.describe(snapshot.and_then(|snapshot| snapshot.id.last))),
    };
    Ok((
        Opened::Damaged(Box::new((damage, error))),
        LockedDamage { lock, torn },
    ))
}

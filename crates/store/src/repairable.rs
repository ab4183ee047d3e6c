//! A store that also opens on a damaged directory, so that its replica can report that and ask its peers.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_host::BoxFuture;
use quorate_types::{Position, Term};
use tokio::sync::watch;

use crate::disk::DiskVolume;
use crate::error::{OpenError, StoreError, StoreFault};
use crate::identity::Identity;
use crate::memory::{MemoryDisk, MemoryLatency, MemoryStore, MemoryVolume};
use crate::metadata::StoreMetadata;
use crate::repair::{Damage, Repair, Scrub};
use crate::snapshot::{Snapshot, SnapshotId, SnapshotMeta, SnapshotReader, SnapshotReceiver, SnapshotWriter};
use crate::stats::StoreStats;
use crate::store::{Entry, LogState, Store, Vote, WriteCallback};
use crate::volume::{Opened, Volume};

/// A [`Store`] that supports [`Repair`]. It passes each call on to the store that was opened last.
pub struct RepairableStore {
    volume: Box<dyn Volume>,
    first: Opening,
}

/// One opening of the volume. Earlier ones stay allocated, so that calls need no lock.
struct Opening {
    store: Arc<dyn Store>,
    damage: Option<Damage>,
    next: OnceLock<Box<Opening>>,
}

impl Opening {
    async fn of(volume: &dyn Volume, may_repair: impl FnOnce(&Damage) -> bool) -> Result<Self, OpenError> {
        let (store, damage) = match volume.open().await? {
            Opened::Intact(store) => (store, None),
            Opened::Damaged(damaged) => {
                let (damage, error) = *damaged;
                if !may_repair(&damage) {
                    return Err(error);
                }
                let disk = MemoryDisk::of(damage.identity.clone());
                let empty: Arc<dyn Store> = Arc::new(MemoryStore::open(&disk, MemoryLatency::default())?);
                empty.close().await;
                (empty, Some(damage))
            }
        };
        Ok(Self {
            store,
            damage,
            next: OnceLock::new(),
        })
    }
}

impl RepairableStore {
    /// Opens or creates the data directory at `path`. Damage is an error unless `may_repair` accepts it.
    pub async fn open(path: &Path, may_repair: impl FnOnce(&Damage) -> bool) -> Result<Self, OpenError> {
        Self::open_as(path, false, may_repair).await
    }

    /// Like [`Self::open`]. With `replaces_etcd`, etcd cannot start in the directory after the first write, even
    /// if none of its files are there.
    pub async fn open_as(
        path: &Path,
        replaces_etcd: bool,
        may_repair: impl FnOnce(&Damage) -> bool,
    ) -> Result<Self, OpenError> {
        let volume = Box::new(DiskVolume::new(path, replaces_etcd));
        let first = Opening::of(&*volume, may_repair).await?;
        Ok(Self { volume, first })
    }

    /// Opens a simulated disk, damaged or not.
    pub async fn simulated(disk: &MemoryDisk, latency: MemoryLatency) -> Result<Self, OpenError> {
        let volume = Box::new(MemoryVolume {
            disk: disk.clone(),
            latency,
        });
        let first = Opening::of(&*volume, |_| true).await?;
        Ok(Self { volume, first })
    }

    fn current(&self) -> &Opening {
        let mut opening = &self.first;
        while let Some(next) = opening.next.get() {
            opening = next;
        }
        opening
    }

    /// Damage right after a repair is an error, so that repairs cannot loop.
    async fn reopen(&self) -> Result<(), OpenError> {
        let opening = Opening::of(&*self.volume, |_| false).await?;
        self.current().next.get_or_init(|| Box::new(opening));
        Ok(())
    }
}

impl Repair for RepairableStore {
    fn damage(&self) -> Option<Damage> {
        self.current().damage.clone()
    }

    fn drop_torn_write(&self, term: Term) -> BoxFuture<'_, Result<(), OpenError>> {
        Box::pin(async move {
            let Some(node) = self.damage().map(|damage| damage.identity.node) else {
                return Ok(());
            };
            self.volume
                .drop_torn_write(Vote {
                    term,
                    node,
                    committed: false,
                })
                .await?;
            self.reopen().await
        })
    }

    fn set_aside(&self, identity: Identity) -> BoxFuture<'_, Result<(), OpenError>> {
        Box::pin(async move {
            self.current().store.close().await;
            self.volume.set_aside(identity).await?;
            self.reopen().await
        })
    }

    fn kept(&self) -> BoxFuture<'_, Vec<PathBuf>> {
        self.volume.kept()
    }

    fn missing_space(&self) -> BoxFuture<'_, u64> {
        self.volume.missing_space()
    }
}

impl Store for RepairableStore {
    fn append(&self, entries: Vec<Entry>, done: WriteCallback) {
        self.current().store.append(entries, done)
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        self.current().store.room()
    }

    fn save_vote(&self, vote: Vote, done: WriteCallback) {
        self.current().store.save_vote(vote, done)
    }

    fn mark_vote_committed(&self) {
        self.current().store.mark_vote_committed()
    }

    fn save_committed(&self, committed: Option<Position>) {
        self.current().store.save_committed(committed)
    }

    fn truncate_after(&self, last: Option<Position>, done: WriteCallback) {
        self.current().store.truncate_after(last, done)
    }

    fn purge_upto(&self, position: Position, done: WriteCallback) {
        self.current().store.purge_upto(position, done)
    }

    fn log_state(&self) -> LogState {
        self.current().store.log_state()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        self.current().store.read(from, to, bytes_max)
    }

    fn snapshot(&self) -> Option<Snapshot> {
        self.current().store.snapshot()
    }

    fn create_snapshot(
        &self,
        meta: SnapshotMeta,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotWriter>, StoreError>> {
        self.current().store.create_snapshot(meta)
    }

    fn open_snapshot(&self) -> BoxFuture<'_, Result<Option<Box<dyn SnapshotReader>>, StoreError>> {
        self.current().store.open_snapshot()
    }

    fn receive_snapshot(
        &self,
        id: SnapshotId,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotReceiver>, StoreError>> {
        self.current().store.receive_snapshot(id)
    }

    fn facts(&self) -> StoreMetadata {
        self.current().store.facts()
    }

    fn save_identity(&self, identity: Identity) -> BoxFuture<'_, Result<(), StoreError>> {
        self.current().store.save_identity(identity)
    }

    fn save_membership(
        &self,
        position: Position,
        membership: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.current().store.save_membership(position, membership)
    }

    fn stats(&self) -> StoreStats {
        self.current().store.stats()
    }

    fn fault(&self) -> watch::Receiver<Option<Arc<StoreFault>>> {
        self.current().store.fault()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.volume.unlock();
        self.current().store.close()
    }

    fn space_measurements(&self) -> Option<watch::Receiver<()>> {
        self.current().store.space_measurements()
    }

    fn repair(&self) -> Option<&dyn Repair> {
        Some(self)
    }

    fn scrub(&self) -> Option<&dyn Scrub> {
        self.current().store.scrub()
    }
}

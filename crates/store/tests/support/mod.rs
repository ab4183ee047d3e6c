//! Shared test helpers: one handle for both kinds of store, and calls that wait until they are durable.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used)]

pub mod device;
pub mod workload;

use std::sync::Arc;

use bytes::Bytes;
use quorate_store::{
    DiskOptions, DiskStore, Entry, EntryKind, MemoryDisk, MemoryLatency, MemoryStore, OpenError, Snapshot,
    SnapshotId, SnapshotMeta, Store, StoreError, Vote, WriteCallback,
};
use quorate_types::{Index, NodeId, Position, Term};
use tokio::sync::oneshot;

/// A real or simulated disk that keeps a store's data across reopening.
pub enum Storage {
    Memory(MemoryDisk),
    Disk(tempfile::TempDir, DiskOptions),
}

impl Storage {
    pub fn memory() -> Self {
        Self::Memory(MemoryDisk::new())
    }

    pub fn disk() -> Self {
        Self::Disk(tempfile::tempdir().unwrap(), small_chunks())
    }

    pub async fn open(&self) -> Arc<dyn Store> {
        self.try_open().await.unwrap()
    }

    pub async fn try_open(&self) -> Result<Arc<dyn Store>, OpenError> {
        Ok(match self {
            Self::Memory(disk) => Arc::new(MemoryStore::open(disk, MemoryLatency::default())?),
            Self::Disk(dir, options) => Arc::new(DiskStore::open(dir.path(), *options).await?),
        })
    }
}

/// Log chunk files and an in-memory tail so small that tests exercise chunk rotation and reads from disk.
pub fn small_chunks() -> DiskOptions {
    DiskOptions {
        chunk_bytes: 4096,
        tail_bytes: 4096,
        has_reserve: false,
    }
}

pub fn pos(term: u64, index: u64) -> Position {
    Position {
        term: Term(term),
        leader: NodeId(1),
        index: Index(index),
    }
}

pub fn vote(term: u64, committed: bool) -> Vote {
    Vote {
        term: Term(term),
        node: NodeId(1),
        committed,
    }
}

pub fn entry(term: u64, index: u64) -> Entry {
    entry_of(term, index, 24)
}

/// An entry whose payload is a function of its position.
pub fn entry_of(term: u64, index: u64, bytes: usize) -> Entry {
    let mut payload = format!("{term}/{index} ").into_bytes();
    payload.resize(bytes.max(payload.len()), b'.');
    Entry {
        position: pos(term, index),
        kind: match index % 3 {
            0 => EntryKind::Blank,
            1 => EntryKind::Command,
            _ => EntryKind::Membership,
        },
        payload: payload.into(),
    }
}

pub fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| entry(term, index)).collect()
}

pub fn callback() -> (WriteCallback, oneshot::Receiver<Result<(), StoreError>>) {
    let (sender, receiver) = oneshot::channel();
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

/// Appends entries and waits until they are durable. The next three helpers do the same for other writes.
pub async fn append(store: &Arc<dyn Store>, entries: Vec<Entry>) -> Result<(), StoreError> {
    let write_queue_has_capacity = store.room();
    write_queue_has_capacity.await;
    let (done, result) = callback();
    store.append(entries, done);
    result.await.expect("the callback is called")
}

pub async fn save_vote(store: &Arc<dyn Store>, vote: Vote) -> Result<(), StoreError> {
    let (done, result) = callback();
    store.save_vote(vote, done);
    result.await.expect("the callback is called")
}

pub async fn truncate(store: &Arc<dyn Store>, last: Option<Position>) -> Result<(), StoreError> {
    let (done, result) = callback();
    store.truncate_after(last, done);
    result.await.expect("the callback is called")
}

pub async fn purge(store: &Arc<dyn Store>, upto: Position) -> Result<(), StoreError> {
    let (done, result) = callback();
    store.purge_upto(upto, done);
    result.await.expect("the callback is called")
}

pub async fn read_all(store: &Arc<dyn Store>) -> Vec<Entry> {
    let mut all: Vec<Entry> = Vec::new();
    loop {
        let from = all.last().map_or(0, |entry| entry.position.index.0 + 1);
        let more = store.read(from, u64::MAX, 1000).await.unwrap();
        if more.is_empty() {
            return all;
        }
        all.extend(more);
    }
}

pub fn meta(last: Option<Position>) -> SnapshotMeta {
    SnapshotMeta {
        last,
        membership_position: Some(pos(1, 0)),
        membership: Bytes::from_static(b"three members"),
    }
}

/// Records that differ from each other, of growing length.
pub fn records(count: usize) -> Vec<Bytes> {
    (0..count)
        .map(|n| Bytes::from(format!("record {n} {}", "x".repeat(n % 300))))
        .collect()
}

pub async fn write_snapshot(
    store: &Arc<dyn Store>,
    last: Option<Position>,
    records: &[Bytes],
) -> Result<Snapshot, StoreError> {
    let mut writer = store.create_snapshot(meta(last)).await?;
    for batch in records.chunks(100) {
        writer.write(batch.to_vec()).await?;
    }
    writer.finish(Some(42)).await
}

pub async fn read_snapshot(store: &Arc<dyn Store>) -> Option<(Snapshot, Vec<Bytes>)> {
    let mut reader = store.open_snapshot().await.unwrap()?;
    let mut all = Vec::new();
    while let Some(records) = reader.next().await.unwrap() {
        all.extend(records);
    }
    Some((reader.snapshot().clone(), all))
}

/// The raw bytes of the newest snapshot, as they are sent to another replica.
pub async fn raw_snapshot(store: &Arc<dyn Store>) -> (SnapshotId, Bytes) {
    let mut reader = store.open_snapshot().await.unwrap().unwrap();
    let mut raw = Vec::new();
    loop {
        let chunk = reader.read_range(raw.len() as u64, 10_000).await.unwrap();
        if chunk.is_empty() {
            return (reader.snapshot().id, raw.into());
        }
        raw.extend_from_slice(&chunk);
    }
}

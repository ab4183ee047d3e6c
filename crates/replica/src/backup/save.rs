//! Streams a backup at the speed of its reader.
//!
//! The backup includes every write that was acknowledged before the call, and writes continue meanwhile. It
//! shares the state with the replica, and buffers at most one chunk and one record.

use bytes::Bytes;
use quorate_format::envelope;
use quorate_format::v1::snapshot_record::Record;
use quorate_format::v1::{BackupHeader, SnapshotRecord};
use quorate_machine::StateImage;
use quorate_store::{SnapshotEncoder, SnapshotMeta, Store};
use quorate_types::{ClusterId, Position};

/// The size of every chunk but the last.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;

/// A backup in progress: an iterator over the chunks of the backup file. Each chunk is encoded on demand, so
/// yield to other tasks between chunks.
pub struct Backup {
    /// The cluster that the backup is taken from.
    pub cluster: ClusterId,
    /// A read-only view of the state that the backup contains.
    pub image: StateImage,
    header_record: Bytes,
    meta: SnapshotMeta,
    records: Box<dyn Iterator<Item = Bytes> + Send>,
    /// `None` after the end of the file was encoded.
    encoder: Option<SnapshotEncoder>,
    /// Encoded bytes that the iterator has not returned yet.
    encoded: Vec<u8>,
}

/// The file's metadata, with the membership as of `last` if this replica still has it.
fn meta(store: &dyn Store, last: Position) -> SnapshotMeta {
    let memberships = store.facts().memberships;
    let effective = memberships
        .into_iter()
        .rfind(|record| record.position.index <= last.index);
    let (membership_position, membership) = match (effective, store.snapshot()) {
        (Some(record), _) => (Some(record.position), record.membership),
        (None, Some(snapshot)) => (snapshot.meta.membership_position, snapshot.meta.membership),
        (None, None) => (None, Bytes::new()),
    };
    SnapshotMeta {
        last: Some(last),
        membership_position,
        membership,
    }
}

impl Backup {
    /// Starts a backup of `image`, whose last entry is at `last`. It reads nothing from the disk.
    pub(crate) fn from_image(
        image: StateImage,
        last: Position,
        cluster: ClusterId,
        release: &str,
        taken_unix_ms: u64,
        store: &dyn Store,
    ) -> Self {
        Self::new(cluster, release, taken_unix_ms, meta(store, last), image)
    }

    pub(super) fn new(
        cluster: ClusterId,
        release: &str,
        taken_unix_ms: u64,
        meta: SnapshotMeta,
        image: StateImage,
    ) -> Self {
        let header = BackupHeader {
            cluster_id: Bytes::copy_from_slice(&cluster.to_bytes()),
            release: release.to_owned(),
            taken_unix_ms,
        };
        let header_record = envelope::encode(&SnapshotRecord {
            record: Some(Record::Backup(header)),
        });
        Self::begin(cluster, header_record, meta, image)
    }

    fn begin(cluster: ClusterId, header_record: Bytes, meta: SnapshotMeta, image: StateImage) -> Self {
        let mut encoded = Vec::new();
        let encoder = SnapshotEncoder::new(meta.clone(), &mut encoded);
        Self {
            cluster,
            records: Box::new(std::iter::once(header_record.clone()).chain(image.snapshot_records())),
            image,
            header_record,
            meta,
            encoder: Some(encoder),
            encoded,
        }
    }

    /// The same backup, from its first chunk.
    #[must_use]
    pub fn rewound(&self) -> Self {
        let (header_record, meta) = (self.header_record.clone(), self.meta.clone());
        Self::begin(self.cluster, header_record, meta, self.image.clone())
    }
}

impl Iterator for Backup {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        while self.encoded.len() < CHUNK_BYTES
            && let Some(mut encoder) = self.encoder.take()
        {
            match self.records.next() {
                Some(record) => {
                    encoder
                        .push(&record, &mut self.encoded)
                        .expect("a stored row is far below the size limit of a snapshot record");
                    self.encoder = Some(encoder);
                }
                // Pass no digest to the encoder: the last record already holds the state's full digest.
                None => _ = encoder.finish(None, &mut self.encoded),
            }
        }
        if self.encoded.is_empty() {
            return None;
        }
        let rest = self.encoded.split_off(self.encoded.len().min(CHUNK_BYTES));
        Some(std::mem::replace(&mut self.encoded, rest).into())
    }
}

//! Background jobs, which change many rows in small steps so that no single command blocks the others.
//!
//! Each step touches a bounded number of rows, and stores where it stopped, so any leader can continue. A
//! step that is proposed twice does the next part, and never the same one again. A handler only creates the
//! job, with [`begin`]. The leader proposes the steps.

use quorate_format::v1;
use quorate_types::limits::JOB_STEP_OBJECTS_MAX;

use crate::codes::codes;
use crate::domain::{data, index, query, session};
use crate::object_id::{CollectionId, IndexId, PartitionId};
use crate::table::{FixedKey, Rows, Table, TableTag, Value};
use crate::txn::Txn;

const CHORES: Table<(ChoreKind, (CollectionId, u64)), After> = Table::new(TableTag::Chore);

codes! {
    /// The kind of a background job.
    ChoreKind {
        AdoptCollections = 1 => "channels for collections from before feature level 5",
        AdoptSessions = 2 => "work for sessions from before feature level 5",
        DropCollectionSegments = 10 => "segments of a dropped collection",
        DropPartitionSegments = 11 => "segments of a dropped partition",
        SealSegments = 12 => "the flush of a collection",
        FlushAll = 13 => "the flush of all collections",
        LoadReplicas = 20 => "what a replica is to serve",
        ReleaseReplicas = 21 => "what a replica that is no more served",
        BuildIndex = 30 => "builds of an index for the segments that are there",
        ForgetIndex = 31 => "what was built of an index that is dropped",
    }
}

impl FixedKey for ChoreKind {
    fn write(self, out: &mut Vec<u8>) {
        out.push(self as u8);
    }

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (&number, rest) = bytes.split_first()?;
        Some((Self::from_number(number.into())?, rest))
    }
}

/// Identifies a background job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chore {
    /// The kind of job.
    pub kind: ChoreKind,
    /// The collection; 0 if the job is not about one.
    pub collection: CollectionId,
    /// The partition, replica, index or last segment id that the job applies to, or 0.
    pub part: u64,
}

/// The id after which the next step continues.
struct After(u64);

impl<K> Value<K> for After {
    fn encode(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(&v1::ChoreRow { after: self.0 })
    }

    fn decode(_: K, bytes: &[u8]) -> Option<Self> {
        let row: v1::ChoreRow = prost::Message::decode(bytes).ok()?;
        Some(Self(row.after))
    }
}

impl Chore {
    fn key(self) -> (ChoreKind, (CollectionId, u64)) {
        (self.kind, (self.collection, self.part))
    }
}

/// Starts a job. One that is already running restarts from the beginning.
pub(crate) fn begin(txn: &mut Txn<'_>, chore: Chore) {
    CHORES.put(txn, chore.key(), &After(0));
}

/// Starts the jobs that adopt collections and sessions from before the feature level of assignments.
pub(crate) fn adopt(txn: &mut Txn<'_>) {
    for kind in [ChoreKind::AdoptCollections, ChoreKind::AdoptSessions] {
        let (collection, part) = (CollectionId(0), 0);
        begin(
            txn,
            Chore {
                kind,
                collection,
                part,
            },
        );
    }
}

/// Cancels a job, if it exists.
pub(crate) fn end(txn: &mut Txn<'_>, chore: Chore) {
    if CHORES.has(txn, chore.key()) {
        CHORES.delete(txn, chore.key());
    }
}

/// Cancels all jobs of a kind for a collection.
pub(crate) fn end_all(txn: &mut Txn<'_>, kind: ChoreKind, collection: CollectionId) {
    let all: Vec<_> = all(txn)
        .filter(|chore| (chore.kind, chore.collection) == (kind, collection))
        .collect();
    for chore in all {
        end(txn, chore);
    }
}

/// Runs the next step. Returns whether the job is finished, or does not exist.
pub(crate) fn step(txn: &mut Txn<'_>, chore: Chore) -> bool {
    let Some(After(mut after)) = CHORES.get(txn, chore.key()) else {
        return true;
    };
    for _ in 0..JOB_STEP_OBJECTS_MAX {
        let next = match chore.kind {
            ChoreKind::AdoptCollections => data::adopt_next(txn, after),
            ChoreKind::AdoptSessions => session::adopt_next(txn, after),
            ChoreKind::LoadReplicas => query::reconcile_next(txn, chore.collection, chore.part, after),
            ChoreKind::ReleaseReplicas => query::release_next(txn, chore.collection, chore.part, after),
            ChoreKind::DropCollectionSegments => data::drop::drop_next(txn, chore.collection, None, after),
            ChoreKind::DropPartitionSegments => {
                let partition = Some(PartitionId(chore.part));
                data::drop::drop_next(txn, chore.collection, partition, after)
            }
            ChoreKind::SealSegments => data::flush::seal_next(txn, chore.collection, chore.part, after),
            ChoreKind::FlushAll => data::flush::flush_next(txn, after),
            ChoreKind::BuildIndex => index::build_next(txn, chore.collection, IndexId(chore.part), after),
            ChoreKind::ForgetIndex => index::remove_next(txn, chore.collection, IndexId(chore.part), after),
        };
        let Some(next) = next else {
            CHORES.delete(txn, chore.key());
            return true;
        };
        after = next;
    }
    CHORES.put(txn, chore.key(), &After(after));
    false
}

/// Whether a row of this table is valid.
pub(super) fn check(key: &[u8], value: &[u8]) -> bool {
    CHORES.decode(key, value).is_some()
}

/// All unfinished jobs.
pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = Chore> + use<'_, R> {
    rows.scan(CHORES.start(), None).map(|(key, _)| {
        let ((kind, (collection, part)), _) =
            <(ChoreKind, (CollectionId, u64))>::read(&key[1..]).expect("a stored row decodes");
        Chore {
            kind,
            collection,
            part,
        }
    })
}

//! Tells watchers which query node leads each shard, based on the assignments that nodes have confirmed.
//!
//! Each leadership comes from one row, so every Raft member derives the same events from the same history,
//! even much later. The current leaderships are found through the shards' work items, without scanning all
//! assignments. Whether the node is live is recorded in its session, whose end is a separate event.

use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{FixedKey, Keyspace, Row};
use quorate_types::Epoch;

use super::item::{WorkItemId, WorkKind};
use super::row::{ASSIGNMENTS, WORK_ITEMS};
use crate::object_id::{CollectionId, QueryReplicaId, WorkerId};

/// A query node's report that it leads a shard of a replica. It is valid while the reporting session is live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct ShardLeadership {
    pub collection: CollectionId,
    pub replica: QueryReplicaId,
    /// The index of the shard in the collection, from 0.
    pub shard: u32,
    pub worker: WorkerId,
    /// The epoch of the reporting session.
    pub epoch: Epoch,
    /// Whether the node must release the shard, because the shard has a new leader or is no longer loaded.
    pub is_leaving: bool,
}

pub(crate) fn is_leadership_key(key: &[u8]) -> bool {
    parse_assignment_key(key).is_some_and(|(_, work)| work.kind() == WorkKind::QueryChannel)
}

fn parse_assignment_key(key: &[u8]) -> Option<(WorkerId, WorkItemId)> {
    let (assigned, _) = <(WorkerId, WorkItemId)>::read(key.get(1..)?)?;
    Some(assigned)
}

/// Decodes a leadership from an assignment row. `None` until the node has reported that it leads.
pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<ShardLeadership> {
    let (worker, work) = parse_assignment_key(key)?;
    let WorkItemId::QueryChannel {
        collection,
        replica,
        shard,
    } = work
    else {
        return None;
    };
    let assignment = ASSIGNMENTS.decode(key, value)?;
    assignment.was_confirmed().then_some(ShardLeadership {
        collection,
        replica,
        shard,
        worker,
        epoch: assignment.held_epoch,
        is_leaving: assignment.release,
    })
}

/// The assignment rows that may be leaderships, ordered by shard. The iterator owns a clone of the keyspace.
pub(crate) fn candidate_rows(rows: &Keyspace) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<> {
    let work_items = rows.cursor(WORK_ITEMS.prefix(WorkKind::QueryChannel));
    let rows = rows.clone();
    work_items.flat_map(move |(key, row)| assignment_rows(&rows, &key, &row))
}

fn assignment_rows(rows: &Keyspace, key: &[u8], row: &Row) -> Vec<(Bytes, Arc<Row>)> {
    let (Some((work, _)), Some(work_state)) =
        (WorkItemId::read(&key[1..]), WORK_ITEMS.decode(key, &row.value))
    else {
        return Vec::new();
    };
    let assigned = work_state.assigned_workers(work.kind().is_exclusive());
    let found = assigned.filter_map(|(worker, _)| {
        let key = ASSIGNMENTS.key((worker, work));
        let row = rows.row(&key)?;
        Some((Bytes::from(key), row))
    });
    found.collect()
}

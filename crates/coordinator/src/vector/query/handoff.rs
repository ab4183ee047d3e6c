//! Keeps all data searchable without interruption while segments are flushed, compacted and dropped. A
//! compaction's outputs are not searched until all of them are loaded, and then replace its inputs. A work
//! item asks a query node to serve a segment; retiring the item makes the node release the segment.

use quorate_state::{Rows, Table, TableTag, feature};
use quorate_types::limits::REPLACED_SEGMENTS_MAX;

use super::load;
use crate::object_id::{CollectionId, QueryReplicaId, SegmentId};
use crate::txn::Txn;
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::segment::{self, Segment};
use crate::work;
use crate::work::item::WorkItemId;
use crate::work::served::LiveEpochs;

/// This many bytes (one vector of 128 floats) add 1 to the weight of a segment.
const BYTES_PER_WEIGHT: u64 = 512;

const HANDOFFS: Table<(CollectionId, (QueryReplicaId, SegmentId)), Handoff> = Table::new(TableTag::Handoff);

/// Records where a segment's rows are served until a node of the replica has loaded it.
///
/// If both lists are empty, the segment was just flushed, and its shard leader still serves the rows.
/// Otherwise a compaction created it, and the replaced segments are searched instead. All segments in
/// `outputs` store the same handoff.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Handoff {
    /// The compaction outputs that enter service together, including this segment, in ascending order.
    pub(crate) outputs: Vec<SegmentId>,
    /// The segments that are searched until all of `outputs` are loaded, in ascending order.
    pub(crate) replaced: Vec<SegmentId>,
}

impl Handoff {
    /// Whether this segment is a compaction output that is not searched until it is swapped for its inputs.
    pub(crate) fn awaits_swap(&self) -> bool {
        !self.replaced.is_empty()
    }
}

pub(crate) fn segment_item(
    collection: CollectionId,
    replica: QueryReplicaId,
    segment: SegmentId,
) -> WorkItemId {
    WorkItemId::QuerySegment {
        collection,
        replica,
        segment,
    }
}

/// The work item for leading a shard.
pub(crate) fn channel_item(collection: CollectionId, replica: QueryReplicaId, shard: u32) -> WorkItemId {
    WorkItemId::QueryChannel {
        collection,
        replica,
        shard,
    }
}

/// The load that a segment puts on a query node: `rows + bytes / BYTES_PER_WEIGHT`, for the costs of lookups
/// and of memory. A segment loaded before the cluster reached [`feature::SEGMENT_SIZES`] weighs only `rows`
/// until it is reloaded. Old and new weights are close enough to be summed on one node.
fn weight(txn: &Txn<'_>, segment: &Segment) -> u64 {
    let by_size = if txn.counters.feature_level >= feature::SEGMENT_SIZES {
        segment.bytes / BYTES_PER_WEIGHT
    } else {
        0
    };
    segment.rows.saturating_add(by_size)
}

/// Creates the work item for serving a segment in a replica.
pub(crate) fn start_serving(txn: &mut Txn<'_>, replica: QueryReplicaId, segment: &Segment) {
    let work = segment_item(segment.collection, replica, segment.id);
    work::create_or_update(txn, work, weight(txn, segment), /* priority */ 0);
}

/// Stops serving a segment in a replica. The other outputs of its compaction stop waiting and enter service
/// now. Otherwise the segment could be loaded again during the wait, and be searched together with the
/// segments that it replaced.
pub(crate) fn stop_serving(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    replica: QueryReplicaId,
    segment: SegmentId,
) {
    work::retire(txn, segment_item(collection, replica, segment));
    if let Some(handoff) = remove_handoff(txn, collection, replica, segment) {
        retire_replaced(txn, collection, replica, &handoff.replaced);
    }
}

pub(crate) fn on_segment_event(txn: &mut Txn<'_>, event: SegmentEvent<'_>) {
    match event {
        SegmentEvent::Flushed(segment) => on_flushed(txn, segment),
        SegmentEvent::Dropped(segment) => on_dropped(txn, segment),
        SegmentEvent::Compacted { inputs, outputs } => on_compacted(txn, inputs, outputs),
        SegmentEvent::Purged(segment) => on_purged(txn, segment),
    }
}

/// Starts loading a flushed segment in every replica that serves its partition. The shard leader serves it
/// until then. If the shard leader changes, the new one starts leading only once it can serve these rows.
fn on_flushed(txn: &mut Txn<'_>, segment: &Segment) {
    let load = load::get(txn, segment.collection);
    let Some(load) = load.filter(|load| load.partitions.has(segment.partition)) else {
        return;
    };
    for replica in &load.replicas {
        start_serving(txn, replica.id, segment);
        let key = (segment.collection, (replica.id, segment.id));
        HANDOFFS.put(txn, key, &Handoff::default());
    }
}

/// Stops serving a dropped segment. The other outputs of its compaction still enter service together.
fn on_dropped(txn: &mut Txn<'_>, segment: &Segment) {
    let (collection, id) = (segment.collection, segment.id);
    for replica in replicas(txn, collection) {
        work::retire(txn, segment_item(collection, replica, id));
        if let Some(mut handoff) = remove_handoff(txn, collection, replica, id) {
            handoff.outputs.retain(|other| *other != id);
            put_or_swap(txn, collection, replica, &handoff);
        }
    }
}

/// Handles a purged segment, whose files may now be deleted. If it is still searched because its replacements
/// were never loaded, it stops being served now.
fn on_purged(txn: &mut Txn<'_>, segment: &Segment) {
    let (collection, id) = (segment.collection, segment.id);
    for replica in replicas(txn, collection) {
        if has_live_item(txn, segment_item(collection, replica, id))
            && let Some(successor) = successor(txn, collection, replica, id)
            && let Some(handoff) = remove_handoff(txn, collection, replica, successor)
        {
            retire_replaced(txn, collection, replica, &handoff.replaced);
        }
    }
}

/// One of the segments that are waiting to replace `segment`. Scans all handoffs of the replica.
fn successor(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    segment: SegmentId,
) -> Option<SegmentId> {
    let mut handoffs = HANDOFFS.scan(rows, HANDOFFS.prefix((collection, replica)), None);
    let (_, waiting) = handoffs.find(|(_, handoff)| handoff.replaced.contains(&segment))?;
    waiting.outputs.first().copied()
}

fn replicas(rows: &impl Rows, collection: CollectionId) -> Vec<QueryReplicaId> {
    let load = load::get(rows, collection);
    let replicas = load.iter().flat_map(|load| &load.replicas);
    replicas.map(|replica| replica.id).collect()
}

fn has_live_item(rows: &impl Rows, work: WorkItemId) -> bool {
    work::work_state(rows, work).is_some_and(|work_state| !work_state.retired)
}

fn on_compacted(txn: &mut Txn<'_>, inputs: &[Segment], outputs: &[Segment]) {
    let Some(first) = inputs.first() else {
        return;
    };
    let Some(load) = load::get(txn, first.collection) else {
        return;
    };
    for replica in &load.replicas {
        if load.partitions.has(first.partition) {
            replace(txn, replica.id, inputs, outputs);
        } else {
            // The partition is being released. If it is loaded again before that finishes, none of the inputs
            // may remain.
            for input in inputs {
                stop_serving(txn, load.collection, replica.id, input.id);
            }
        }
    }
}

/// Keeps the inputs in service until the outputs are loaded. An input that was itself still waiting is
/// retired at once, and the outputs wait in its place. If an input has no work item yet, because its
/// partition is being loaded, the outputs do not wait: searches would silently miss that input's rows.
fn replace(txn: &mut Txn<'_>, replica: QueryReplicaId, inputs: &[Segment], outputs: &[Segment]) {
    let collection = inputs[0].collection;
    let mut handoff = Handoff::default();
    let mut all_inputs_served = true;
    for input in inputs.iter().map(|input| input.id) {
        let existing = get(txn, collection, replica, input);
        if existing.is_some_and(|existing| existing.awaits_swap())
            && let Some(older) = remove_handoff(txn, collection, replica, input)
        {
            handoff.outputs.extend(older.outputs);
            handoff.replaced.extend(older.replaced);
        }
        let work = segment_item(collection, replica, input);
        if let Some(at) = handoff.outputs.iter().position(|id| *id == input) {
            handoff.outputs.remove(at);
            work::retire(txn, work);
        } else if has_live_item(txn, work) {
            handoff.replaced.push(input);
        } else {
            all_inputs_served = false;
        }
    }
    for output in outputs {
        start_serving(txn, replica, output);
        handoff.outputs.push(output.id);
    }
    handoff.outputs.sort_unstable();
    handoff.replaced.sort_unstable();
    if all_inputs_served {
        put_or_swap(txn, collection, replica, &handoff);
    } else {
        retire_replaced(txn, collection, replica, &handoff.replaced);
    }
}

/// Handles a node's report that it has loaded a segment. If all outputs of its compaction are now loaded,
/// retires the replaced segments.
pub(crate) fn on_loaded(txn: &mut Txn<'_>, work: WorkItemId) {
    let WorkItemId::QuerySegment {
        collection,
        replica,
        segment,
    } = work
    else {
        return;
    };
    let handoff = get(txn, collection, replica, segment);
    if let Some(handoff) = handoff.filter(|handoff| can_stop_waiting(txn, collection, replica, handoff)) {
        remove_handoff(txn, collection, replica, segment);
        retire_replaced(txn, collection, replica, &handoff.replaced);
    }
}

/// Makes the nodes that serve a segment reload it in place, after one of its indexes has changed.
pub(crate) fn reload_segment(txn: &mut Txn<'_>, collection: CollectionId, segment: SegmentId) {
    let segment = segment::get(txn, collection, segment);
    if let Some((load, segment)) = load::get(txn, collection).zip(segment) {
        for replica in &load.replicas {
            work::bump_generation(
                txn,
                segment_item(collection, replica.id, segment.id),
                weight(txn, &segment),
            );
        }
    }
}

/// Whether a segment's rows are served elsewhere until the replica has loaded it.
pub(crate) fn is_served_elsewhere(
    rows: &impl Rows,
    live: &mut LiveEpochs,
    replica: QueryReplicaId,
    segment: &Segment,
) -> bool {
    let collection = segment.collection;
    let Some(handoff) = get(rows, collection, replica, segment.id) else {
        return false;
    };
    let channel = channel_item(collection, replica, segment.shard);
    let has_leader = live.serving_worker(rows, channel).is_some();
    let mut is_served = |id: &SegmentId| {
        let is_held = live
            .serving_worker(rows, segment_item(collection, replica, *id))
            .is_some();
        is_held || (has_leader && is_served_by_leader(rows, collection, replica, *id))
    };
    if handoff.awaits_swap() {
        handoff.replaced.iter().all(&mut is_served)
    } else {
        has_leader
    }
}

/// Whether the shard leader serves a segment's rows, because no node has loaded it since it was flushed.
fn is_served_by_leader(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    segment: SegmentId,
) -> bool {
    get(rows, collection, replica, segment).is_some_and(|handoff| !handoff.awaits_swap())
}

/// Whether the swap can happen now: all new segments are loaded, or none of the replaced segments is being
/// served, or the handoff lists too many segments to track.
fn can_stop_waiting(
    txn: &Txn<'_>,
    collection: CollectionId,
    replica: QueryReplicaId,
    handoff: &Handoff,
) -> bool {
    let mut live = LiveEpochs::default();
    let mut is_held = |id: &SegmentId| {
        live.serving_worker(txn, segment_item(collection, replica, *id))
            .is_some()
    };
    handoff.outputs.len().max(handoff.replaced.len()) > REPLACED_SEGMENTS_MAX
        || handoff.outputs.iter().all(&mut is_held)
        || !handoff
            .replaced
            .iter()
            .any(|id| is_held(id) || is_served_by_leader(txn, collection, replica, *id))
}

/// Removes and returns a handoff, deleting it for every segment in `outputs`.
fn remove_handoff(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    replica: QueryReplicaId,
    segment: SegmentId,
) -> Option<Handoff> {
    let handoff = get(txn, collection, replica, segment)?;
    let others = handoff.outputs.iter().copied().filter(|id| *id != segment);
    for id in others.chain([segment]) {
        HANDOFFS.delete(txn, (collection, (replica, id)));
    }
    Some(handoff)
}

/// Writes a handoff. If the wait can already end, retires the replaced segments instead.
fn put_or_swap(txn: &mut Txn<'_>, collection: CollectionId, replica: QueryReplicaId, handoff: &Handoff) {
    if can_stop_waiting(txn, collection, replica, handoff) {
        retire_replaced(txn, collection, replica, &handoff.replaced);
        return;
    }
    for id in &handoff.outputs {
        HANDOFFS.put(txn, (collection, (replica, *id)), handoff);
    }
}

fn retire_replaced(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    replica: QueryReplicaId,
    replaced: &[SegmentId],
) {
    for id in replaced {
        work::retire(txn, segment_item(collection, replica, *id));
        remove_handoff(txn, collection, replica, *id);
    }
}

/// The handoff of a segment. `None` if a node has loaded it, or its rows are not served elsewhere.
pub(crate) fn get(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    segment: SegmentId,
) -> Option<Handoff> {
    HANDOFFS.get(rows, (collection, (replica, segment)))
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Handoff> {
    HANDOFFS.decode(key, value)
}

pub(crate) fn decode_awaits_swap(key: &[u8], value: &[u8]) -> Option<bool> {
    decode_row(key, value).map(|handoff| handoff.awaits_swap())
}

#[cfg(test)]
mod tests {
    use quorate_state::Metadata;
    use quorate_types::LogTime;

    use super::*;
    use crate::object_id::PartitionId;
    use crate::txn::ObjectCounts;

    #[test]
    fn segment_weight_counts_rows_and_bytes() {
        let cases = [
            ("empty segment", feature::SEGMENT_SIZES, 0, 0, 0),
            (
                "rows of 128 floats",
                feature::SEGMENT_SIZES,
                1_000,
                512_000,
                2_000,
            ),
            ("small rows", feature::SEGMENT_SIZES, 1_000, 8_000, 1_015),
            (
                "the sum saturates",
                feature::SEGMENT_SIZES,
                u64::MAX,
                u64::MAX,
                u64::MAX,
            ),
            (
                "bytes are ignored at an older feature level",
                feature::WORK,
                1_000,
                512_000,
                1_000,
            ),
        ];
        for (name, level, rows, bytes, want) in cases {
            let mut state = Metadata::default();
            state.counters.feature_level = level;
            let mut segment = Segment::new(CollectionId(1), PartitionId(2), 0, SegmentId(3), LogTime(0));
            (segment.rows, segment.bytes) = (rows, bytes);
            assert_eq!(
                weight(&state.begin(ObjectCounts::default()), &segment),
                want,
                "{name}"
            );
        }
    }
}

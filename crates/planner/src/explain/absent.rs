//! Explains why an assignment does not exist, and which worker serves a segment until a query node has loaded
//! it.

use quorate_coordinator::{
    CollectionId, IndexId, IndexOutcome, QueryReplicaId, Segment, SegmentId, SegmentLocation, SegmentState,
    WorkItemId,
};

use super::phrases::worker_name;
use crate::context::Context;

pub(super) fn why_absent(context: &Context<'_>, work: WorkItemId) -> Vec<String> {
    let why = match work {
        WorkItemId::QuerySegment {
            collection,
            replica,
            segment,
        } => return why_not_loaded(context, collection, replica, segment),
        WorkItemId::IndexTask {
            collection,
            segment,
            index,
        } => return vec![why_not_built(context, collection, segment, index)],
        WorkItemId::DataChannel { .. } => "the collection has no such shard",
        WorkItemId::QueryChannel { .. } => "the collection has no such replica or shard, or is not loaded",
    };
    vec![format!("There is no such assignment: {why}.")]
}

fn why_not_loaded(
    context: &Context<'_>,
    collection: CollectionId,
    replica: QueryReplicaId,
    segment: SegmentId,
) -> Vec<String> {
    let Some(segment) = context.image.segment(collection, segment) else {
        return vec!["The segment does not exist, or no longer exists.".to_owned()];
    };
    let stage = match segment.state {
        SegmentState::Growing => {
            "The segment is growing; it is flushed when it is full or old, or by `quorate segment flush`."
                .to_owned()
        }
        SegmentState::Sealed => {
            format!(
                "The segment is sealed and is waiting for {} to flush it.",
                flushing_node(context, &segment)
            )
        }
        SegmentState::Flushing => {
            format!(
                "The segment is being flushed and is waiting for {} to finish.",
                flushing_node(context, &segment)
            )
        }
        SegmentState::Flushed => "The segment is flushed.".to_owned(),
        SegmentState::Dropped => {
            return vec!["The segment was dropped, so it is no longer served.".to_owned()];
        }
    };
    let mut sentences = vec![stage];
    sentences.extend(who_serves(context, &segment, replica));
    sentences
}

/// Names the data node that must flush a sealed or flushing segment.
fn flushing_node(context: &Context<'_>, segment: &Segment) -> String {
    let (collection, shard) = (segment.collection, segment.shard);
    let work_state = context
        .image
        .work_state(WorkItemId::DataChannel { collection, shard });
    let holder = work_state.and_then(|work_state| work_state.holder);
    match holder.filter(|holder| context.workers.index_of(*holder).is_some()) {
        Some(holder) => worker_name(context, holder),
        None => format!("the next data node assigned to shard {shard}"),
    }
}

/// Explains which node serves a segment that is not assigned to a query node, or why none does.
fn who_serves(context: &Context<'_>, segment: &Segment, replica: QueryReplicaId) -> Vec<String> {
    let (collection, shard) = (segment.collection, segment.shard);
    let unserved = |object: &str, command: &str| {
        vec![format!(
            "It is not served because its {object} is not loaded; run `quorate {command}` to load it."
        )]
    };
    let Some(load) = context.image.load(collection) else {
        return unserved("collection", "load");
    };
    if !load.partitions.has(segment.partition) {
        return unserved("partition", "load --partition");
    }
    if !segment.state.is_unflushed() {
        let sentence =
            "Its collection or partition was just loaded, and the segment has not been scheduled yet.";
        return vec![sentence.to_owned()];
    }
    let shard = WorkItemId::QueryChannel {
        collection,
        replica,
        shard,
    };
    vec![
        "Query nodes load it after the flush.".to_owned(),
        shard_leader_sentence(context, shard),
    ]
}

/// Names the shard leader, which serves a segment's rows because it received them through the channel.
fn shard_leader_sentence(context: &Context<'_>, shard: WorkItemId) -> String {
    let (collection, replica, shard_index) = shard.parts();
    let load = context.image.load(collection);
    let leaders = load.map_or_else(Vec::new, |load| context.image.shard_leaders(&load));
    let shard_leader = leaders
        .into_iter()
        .find(|leader| leader.replica.0 == replica && u64::from(leader.shard) == shard_index);
    match shard_leader.map(|leader| leader.node.worker) {
        Some(worker) => format!(
            "Meanwhile its shard leader, {} {}, serves its rows.",
            worker.kind, worker.name
        ),
        None => format!("Meanwhile its rows are not served, because shard {shard_index} has no leader yet."),
    }
}

/// Explains how a segment's rows are served until a query node has loaded it, or why a compacted segment is
/// still served. Returns `None` if there is nothing to add, and for other kinds of assignment.
pub(super) fn interim_serving_note(context: &Context<'_>, work: WorkItemId) -> Option<String> {
    let WorkItemId::QuerySegment {
        collection, segment, ..
    } = work
    else {
        return None;
    };
    let shard = context.image.shard_of(work)?;
    let is_dropped = |segment: Segment| segment.state == SegmentState::Dropped;
    if context.image.segment(collection, segment).is_some_and(is_dropped) {
        return Some(
            "The segment was compacted, and is served until all its replacements are loaded.".to_owned(),
        );
    }
    let routed = context.image.shard_segment(shard, segment);
    match routed.map(|routed| routed.place) {
        Some(SegmentLocation::ShardLeader) => Some(shard_leader_sentence(context, shard)),
        Some(SegmentLocation::Unavailable) => Some("Meanwhile searches miss its rows.".to_owned()),
        Some(SegmentLocation::Growing | SegmentLocation::Node(_)) => None,
        None => Some("Meanwhile the segments that it was compacted from are served.".to_owned()),
    }
}

fn why_not_built(
    context: &Context<'_>,
    collection: CollectionId,
    segment: SegmentId,
    index: IndexId,
) -> String {
    let results = context.image.index_results(collection, segment);
    let result = results.into_iter().find(|result| result.index == index);
    match result.map(|result| result.outcome) {
        Some(IndexOutcome::Built(_)) => "There is no such assignment: the index is already built.".to_owned(),
        Some(IndexOutcome::Abandoned { why }) => format!(
            "The build failed too often and is no longer retried; last error: {why:?}. Run `quorate \
             index alter` to retry it."
        ),
        None => "There is no such assignment: the index does not exist, there is nothing to build, or the \
             segment is not flushed."
            .to_owned(),
    }
}

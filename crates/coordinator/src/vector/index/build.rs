//! Index builds: one task for each segment and index, and its result.
//!
//! A segment gets its tasks when it is flushed. A background job creates them for an index that is added
//! later. Dropping a segment or an index removes its tasks and results. Tasks are ordinary work items, which
//! the planner assigns.

use quorate_format::v1;
use quorate_format::v1::index_result::Outcome as StoredOutcome;
use quorate_state::{FixedKey, Rows, Table, TableTag, stored_enum, stored_row, stored_struct};
use quorate_types::limits::{INDEX_FILE_NAME_BYTES_MAX, INDEX_FILES_MAX, INDEX_ROWS_MIN};

use super::definition::{self, FieldIndex};
use super::dropped;
use crate::object_id::{CollectionId, IndexId, SegmentId};
use crate::segment_state::SegmentState;
use crate::txn::Txn;
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::segment::{self, Segment};
use crate::vector::query::handoff::reload_segment;
use crate::work;
use crate::work::command::BuiltIndex;
use crate::work::item::{WorkItemId, WorkKind};

const RESULTS: Table<(CollectionId, SegmentId), SegmentResults> = Table::new(TableTag::SegmentIndex);

pub(crate) const ALL_INDEXES: IndexId = IndexId(0);

/// The build priority of segments that already existed when an index was created or altered.
const BACKLOG_PRIORITY: u32 = 0;
/// The build priority of new segments. They go first because they are few, and slow to search until indexed.
const NEW_SEGMENT_PRIORITY: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentResults {
    pub(crate) segment: SegmentId,
    /// In order of index id.
    pub(crate) results: Vec<IndexResult>,
}

/// The result of building one index for one segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexResult {
    /// The index.
    pub index: IndexId,
    /// The version of the index that the segment's query nodes were last asked to load.
    pub version: u32,
    /// Whether the build succeeded.
    pub outcome: IndexOutcome,
}

/// How an index build ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexOutcome {
    /// The index was built.
    Built(BuiltIndex),
    /// The build failed too often, and was abandoned.
    Abandoned {
        /// The worker's message for the last failure.
        why: String,
    },
}

stored_row! {
    SegmentResults <=> v1::SegmentIndexRow { results }
    key (CollectionId, SegmentId) = (_, segment) => [segment];
}

stored_struct! {
    IndexResult <=> v1::IndexResult { version, outcome; index_id: index }
}

stored_enum! {
    IndexOutcome <=> StoredOutcome {
        Built(built) <=> Built(built);
        Abandoned { why } <=> GivenUp(why);
    }
}

/// Whether the segment needs a build. As in Milvus, small segments do not, because they are searched as fast
/// without an index.
pub(crate) fn needs_build(index: &FieldIndex, segment: &Segment) -> bool {
    index.index_type.needs_build() && segment.rows >= INDEX_ROWS_MIN
}

/// Removes the tasks and results of dropped segments, and creates tasks for new ones.
pub(crate) fn on_segment_event(txn: &mut Txn<'_>, event: SegmentEvent<'_>) {
    let (dropped, new): (&[Segment], &[Segment]) = match event {
        SegmentEvent::Flushed(segment) => (&[], std::slice::from_ref(segment)),
        SegmentEvent::Dropped(segment) => (std::slice::from_ref(segment), &[]),
        SegmentEvent::Compacted { inputs, outputs } => (inputs, outputs),
        SegmentEvent::Purged(_) => (&[], &[]),
    };
    for segment in dropped {
        remove_builds(txn, segment.collection, segment.id, ALL_INDEXES);
    }
    let Some(first) = new.first() else {
        return;
    };
    for index in definition::of_collection(txn, first.collection) {
        for segment in new {
            schedule_build(txn, &index, segment, NEW_SEGMENT_PRIORITY);
        }
    }
}

/// Creates a build task for a segment, unless the index is built or has a task. Retries an abandoned build.
fn schedule_build(txn: &mut Txn<'_>, index: &FieldIndex, segment: &Segment, priority: u32) {
    if !needs_build(index, segment) {
        return;
    }
    let (collection, segment_id) = (segment.collection, segment.id);
    let mut results = results(txn, collection, segment_id);
    if let Ok(at) = results.binary_search_by_key(&index.id, |result| result.index) {
        if matches!(results[at].outcome, IndexOutcome::Built(_)) {
            if results[at].version != index.version {
                results[at].version = index.version;
                put(txn, collection, segment_id, results);
                reload_segment(txn, collection, segment_id);
            }
            return;
        }
        results.remove(at);
        put(txn, collection, segment_id, results);
    }
    let task = WorkItemId::IndexTask {
        collection,
        segment: segment_id,
        index: index.id,
    };
    if work::work_state(txn, task).is_none() {
        work::create_or_update(txn, task, segment.rows, priority);
    } else {
        work::update::retry(txn, task);
    }
}

/// Schedules the build for the first segment after id `cursor`. Returns its id, or `None` at the end.
pub(crate) fn build_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    index: IndexId,
    cursor: u64,
) -> Option<u64> {
    let index = definition::get(txn, collection, index)?;
    let segment = segment::of_collection(txn, collection, SegmentId(cursor)).next()?;
    if segment.state == SegmentState::Flushed {
        schedule_build(txn, &index, &segment, BACKLOG_PRIORITY);
    }
    Some(segment.id.0)
}

/// Whether the number and length of a result's file names are within limits. If not, the worker is faulty.
pub(crate) fn is_within_limits(built: &BuiltIndex) -> bool {
    let is_short = |file: &String| file.len() <= INDEX_FILE_NAME_BYTES_MAX;
    built.files.len() <= INDEX_FILES_MAX && built.files.iter().all(is_short)
}

/// Records the result of a task. Returns `None` if its index or its segment has been dropped.
pub(crate) fn record_built(txn: &mut Txn<'_>, task: WorkItemId, built: &BuiltIndex) -> Option<()> {
    let Some((collection, segment)) = record(txn, task, IndexOutcome::Built(built.clone())) else {
        let (_, segment, index) = task.parts();
        dropped::add(txn, task.collection(), SegmentId(segment), IndexId(index), built);
        return None;
    };
    reload_segment(txn, collection, segment);
    Some(())
}

/// Records that a task was abandoned after too many failures. Returns `None` if it is not a task of an
/// existing index and segment.
pub(crate) fn abandon(txn: &mut Txn<'_>, task: WorkItemId, why: &str) -> Option<()> {
    record(txn, task, IndexOutcome::Abandoned { why: why.to_owned() }).map(drop)
}

fn record(txn: &mut Txn<'_>, task: WorkItemId, outcome: IndexOutcome) -> Option<(CollectionId, SegmentId)> {
    let WorkItemId::IndexTask {
        collection,
        segment,
        index,
    } = task
    else {
        return None;
    };
    let version = definition::get(txn, collection, index)?.version;
    segment::get(txn, collection, segment).filter(|segment| segment.state == SegmentState::Flushed)?;
    let mut results = results(txn, collection, segment);
    let at = results.partition_point(|result| result.index < index);
    let result = IndexResult {
        index,
        version,
        outcome,
    };
    results.insert(at, result);
    put(txn, collection, segment, results);
    Some((collection, segment))
}

/// Removes a segment's results and retires its tasks, for one index or for [`ALL_INDEXES`].
fn remove_builds(txn: &mut Txn<'_>, collection: CollectionId, segment: SegmentId, index: IndexId) {
    let is_selected = |id: IndexId| index == ALL_INDEXES || index == id;
    // The scope of an index task is its segment.
    let tasks: Vec<_> = work::of_scope(txn, WorkKind::IndexTask, collection, segment.0)
        .map(|(task, _)| task)
        .filter(|task| is_selected(IndexId(task.local_id())))
        .collect();
    for task in tasks {
        work::retire(txn, task);
    }
    let before = results(txn, collection, segment);
    let (removed, after): (Vec<_>, Vec<_>) = before.into_iter().partition(|result| is_selected(result.index));
    for result in &removed {
        if let IndexOutcome::Built(built) = &result.outcome {
            dropped::add(txn, collection, segment, result.index, built);
        }
    }
    if !removed.is_empty() {
        put(txn, collection, segment, after);
        if index != ALL_INDEXES {
            reload_segment(txn, collection, segment);
        }
    }
}

/// Removes the tasks and results of an index, or of [`ALL_INDEXES`], from the first segment after id
/// `cursor` that has any. Returns its id, or `None` at the end.
pub(crate) fn remove_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    index: IndexId,
    cursor: u64,
) -> Option<u64> {
    let after = SegmentId(cursor);
    let result = RESULTS
        .scan(
            txn,
            RESULTS.prefix(collection),
            Some(&RESULTS.key((collection, after))),
        )
        .next()
        .map(|(_, results)| results.segment.0);
    let last = WorkItemId::IndexTask {
        collection,
        segment: after,
        index: IndexId(u64::MAX),
    };
    let task = work::next_after(txn, last).map(|task| task.scope());
    let next = result.into_iter().chain(task).min()?;
    remove_builds(txn, collection, SegmentId(next), index);
    Some(next)
}

pub(crate) fn results(rows: &impl Rows, collection: CollectionId, segment: SegmentId) -> Vec<IndexResult> {
    RESULTS
        .get(rows, (collection, segment))
        .map_or_else(Vec::new, |row| row.results)
}

fn put(txn: &mut Txn<'_>, collection: CollectionId, segment: SegmentId, results: Vec<IndexResult>) {
    if results.is_empty() {
        RESULTS.delete(txn, (collection, segment));
    } else {
        RESULTS.put(txn, (collection, segment), &SegmentResults { segment, results });
    }
}

/// All results, ordered by collection and segment.
pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = (CollectionId, SegmentResults)> + use<'_, R> {
    RESULTS
        .scan(rows, RESULTS.table_prefix(), None)
        .map(|(key, results)| {
            let (collection, _) =
                CollectionId::read(&key[1..]).expect("a results key starts with a collection id");
            (collection, results)
        })
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<SegmentResults> {
    RESULTS.decode(key, value)
}

/// The key of a segment's results, which is also its position in listings.
pub(crate) fn results_key(collection: CollectionId, segment: SegmentId) -> Vec<u8> {
    RESULTS.key((collection, segment))
}

pub(crate) fn results_prefix(collection: CollectionId) -> Vec<u8> {
    RESULTS.prefix(collection)
}

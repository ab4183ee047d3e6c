//! Builds: a task for each segment and index, and what came of it.
//!
//! Promises: a segment is given a task when it comes, or by a chore when the index came after it; what goes takes its tasks and
//! results with it. Left out on purpose: who builds. Tasks are works like all others.

use quorate_format::v1;
use quorate_format::v1::index_result::Outcome as StoredOutcome;
use quorate_types::limits::{INDEX_FILE_BYTES_MAX, INDEX_FILES_MAX, INDEX_ROWS_MIN};

use super::definition::{self, FieldIndex};
use crate::domain::data::{Segment, SegmentState, segment};
use crate::domain::follow::SegmentNews;
use crate::domain::query::index_changed;
use crate::object_id::{CollectionId, IndexId, SegmentId};
use crate::stored::{stored_enum, stored_row, stored_struct};
use crate::table::{Rows, Table, TableTag};
use crate::txn::Txn;
use crate::work::{self, BuiltIndex, Chore, ChoreKind, Work, WorkKind, chore};

const RESULTS: Table<(CollectionId, SegmentId), Results> = Table::new(TableTag::SegmentIndex);

/// Stands for all indexes of a collection that is gone.
pub(super) const ALL: IndexId = IndexId(0);

/// The priority of segments that were there when an index was created or altered.
const BACKLOG: u32 = 0;
/// The priority of segments that were just written: they are searched without an index until theirs is built, and they are few.
const FRESH: u32 = 1;

/// What came of the builds for one segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Results {
    pub(super) segment: SegmentId,
    /// By index, ascending.
    pub(super) results: Vec<IndexResult>,
}

/// What came of one build.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexResult {
    /// Of which index.
    pub index: IndexId,
    /// The index's version, as whoever serves the segment was told last.
    pub version: u32,
    /// What.
    pub outcome: IndexOutcome,
}

/// See [`IndexResult`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexOutcome {
    /// It is built.
    Built(BuiltIndex),
    /// It failed too often.
    GivenUp {
        /// What the worker said of the last failure.
        why: String,
    },
}

stored_row! {
    Results <=> v1::SegmentIndexRow { results }
    key (CollectionId, SegmentId) = (_, segment) => [segment];
}

stored_struct! {
    IndexResult <=> v1::IndexResult { version, outcome; index_id: index }
}

stored_enum! {
    IndexOutcome <=> StoredOutcome {
        Built(built) <=> Built(built);
        GivenUp { why } <=> GivenUp(why);
    }
}

/// Whether there is anything to build: small segments are searched as fast without, as in Milvus.
pub(super) fn is_built(index: &FieldIndex, segment: &Segment) -> bool {
    index.index_type.is_built() && segment.rows >= INDEX_ROWS_MIN
}

/// Begins a chore on an index, or on [`ALL`].
pub(super) fn begin(txn: &mut Txn<'_>, kind: ChoreKind, collection: CollectionId, index: IndexId) {
    let part = index.0;
    chore::begin(
        txn,
        Chore {
            kind,
            collection,
            part,
        },
    );
}

/// Nothing more is to be built of an index.
pub(super) fn end(txn: &mut Txn<'_>, index: &FieldIndex) {
    let (kind, collection, part) = (ChoreKind::BuildIndex, index.collection, index.id.0);
    chore::end(
        txn,
        Chore {
            kind,
            collection,
            part,
        },
    );
}

/// Segments came or went.
pub(crate) fn follow(txn: &mut Txn<'_>, news: SegmentNews<'_>) {
    let (gone, new): (&[Segment], &[Segment]) = match news {
        SegmentNews::Flushed(segment) => (&[], std::slice::from_ref(segment)),
        SegmentNews::Dropped(segment) => (std::slice::from_ref(segment), &[]),
        SegmentNews::Compacted { inputs, outputs } => (inputs, outputs),
        SegmentNews::Forgotten(_) => (&[], &[]),
    };
    for segment in gone {
        forget(txn, segment.collection, segment.id, ALL);
    }
    let Some(first) = new.first() else {
        return;
    };
    for index in definition::of_collection(txn, first.collection) {
        for segment in new {
            build(txn, &index, segment, FRESH);
        }
    }
}

/// Has an index built for a segment, unless it is or will be. One that was given up is tried again.
fn build(txn: &mut Txn<'_>, index: &FieldIndex, segment: &Segment, priority: u32) {
    if !is_built(index, segment) {
        return;
    }
    let (collection, segment_id) = (segment.collection, segment.id);
    let mut results = results(txn, collection, segment_id);
    if let Ok(at) = results.binary_search_by_key(&index.id, |result| result.index) {
        if matches!(results[at].outcome, IndexOutcome::Built(_)) {
            if results[at].version != index.version {
                results[at].version = index.version;
                put(txn, collection, segment_id, results);
                index_changed(txn, collection, segment_id);
            }
            return;
        }
        results.remove(at);
        put(txn, collection, segment_id, results);
    }
    let task = Work::IndexTask {
        collection,
        segment: segment_id,
        index: index.id,
    };
    if work::holding(txn, task).is_none() {
        work::want(txn, task, segment.rows, priority);
    }
}

/// Has an index built for the first segment after `after`; the segment's id, or `None` when there are no more.
pub(crate) fn build_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    index: IndexId,
    after: u64,
) -> Option<u64> {
    let index = definition::get(txn, collection, index)?;
    let segment = segment::of_collection(txn, collection, SegmentId(after)).next()?;
    if segment.state == SegmentState::Flushed {
        build(txn, &index, &segment, BACKLOG);
    }
    Some(segment.id.0)
}

/// Whether a result is one that can be kept: a worker that names thousands of files has gone wrong.
pub(crate) fn can_be_kept(built: &BuiltIndex) -> bool {
    let is_short = |file: &String| file.len() <= INDEX_FILE_BYTES_MAX;
    built.files.len() <= INDEX_FILES_MAX && built.files.iter().all(is_short)
}

/// Takes the result of a task. `None` when it is of no use: its index or its segment is gone.
pub(crate) fn built(txn: &mut Txn<'_>, task: Work, built: &BuiltIndex) -> Option<()> {
    let (collection, segment) = record(txn, task, IndexOutcome::Built(built.clone()))?;
    index_changed(txn, collection, segment);
    Some(())
}

/// A task failed too often. `None` when it is none that can be given up.
pub(crate) fn give_up(txn: &mut Txn<'_>, task: Work, why: &str) -> Option<()> {
    record(txn, task, IndexOutcome::GivenUp { why: why.to_owned() }).map(drop)
}

fn record(txn: &mut Txn<'_>, task: Work, outcome: IndexOutcome) -> Option<(CollectionId, SegmentId)> {
    let Work::IndexTask {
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

/// Forgets what was built for a segment and stops what is being built: of one index, or of [`ALL`].
fn forget(txn: &mut Txn<'_>, collection: CollectionId, segment: SegmentId, index: IndexId) {
    let is_meant = |id: IndexId| index == ALL || index == id;
    let tasks: Vec<_> = work::of_scope(txn, WorkKind::IndexTask, collection, segment.0)
        .map(|(task, _)| task)
        .filter(|task| is_meant(IndexId(task.parts().2)))
        .collect();
    for task in tasks {
        work::retire(txn, task);
    }
    let before = results(txn, collection, segment);
    let mut after = before.clone();
    after.retain(|result| !is_meant(result.index));
    if after.len() < before.len() {
        put(txn, collection, segment, after);
        if index != ALL {
            index_changed(txn, collection, segment);
        }
    }
}

/// Forgets what there is of an index, or of [`ALL`], for the first segment after `after` that has something; the segment's
/// id, or `None` when there are no more.
pub(crate) fn forget_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    index: IndexId,
    after: u64,
) -> Option<u64> {
    let after = SegmentId(after);
    let result = RESULTS
        .scan(
            txn,
            RESULTS.prefix(collection),
            Some(&RESULTS.key((collection, after))),
        )
        .next()
        .map(|(_, results)| results.segment.0);
    let last = Work::IndexTask {
        collection,
        segment: after,
        index: IndexId(u64::MAX),
    };
    let task = work::next_after(txn, last).map(|task| task.parts().1);
    let next = result.into_iter().chain(task).min()?;
    forget(txn, collection, SegmentId(next), index);
    Some(next)
}

/// What came of the builds for a segment, by index.
pub(super) fn results(rows: &impl Rows, collection: CollectionId, segment: SegmentId) -> Vec<IndexResult> {
    RESULTS
        .get(rows, (collection, segment))
        .map_or_else(Vec::new, |row| row.results)
}

fn put(txn: &mut Txn<'_>, collection: CollectionId, segment: SegmentId, results: Vec<IndexResult>) {
    if results.is_empty() {
        RESULTS.delete(txn, (collection, segment));
    } else {
        RESULTS.put(txn, (collection, segment), &Results { segment, results });
    }
}

/// All results, by collection and segment.
pub(super) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = (CollectionId, Results)> + use<'_, R> {
    RESULTS.scan(rows, RESULTS.start(), None).map(|(key, results)| {
        let (collection, _) =
            <CollectionId as crate::table::FixedKey>::read(&key[1..]).expect("a key has its parts");
        (collection, results)
    })
}

/// Whether a row is of results.
pub(super) fn check(key: &[u8], value: &[u8]) -> Option<Results> {
    RESULTS.decode(key, value)
}

/// The place of a segment in listings, as a key.
pub(super) fn place(collection: CollectionId, segment: SegmentId) -> Vec<u8> {
    RESULTS.key((collection, segment))
}

/// The start of the places of a collection's segments.
pub(super) fn places(collection: CollectionId) -> Vec<u8> {
    RESULTS.prefix(collection)
}

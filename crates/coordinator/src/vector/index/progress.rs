//! Reports the progress of index builds.
//!
//! Progress is computed from the current metadata, by scanning at most the segments of one collection. As in
//! Milvus, the rows of a segment that needs no build (a small one, or one with a flat index) count as
//! indexed.

use quorate_state::{FixedKey, Page, PageRequest, Rows, ValueRule};
use quorate_types::limits::INDEX_FAILURES_MAX;

use super::build::{self, IndexOutcome, IndexResult};
use super::definition::{self, FieldIndex};
use crate::object_id::{CollectionId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;
use crate::vector::catalog::collection;
use crate::vector::data::segment::{self, Segment};
use crate::work;
use crate::work::command::BuiltIndex;
use crate::work::item::WorkItemId;

/// The build state of an index, for one segment or for all, with Milvus' names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexState {
    /// The build is not assigned yet.
    Unissued,
    /// The build is assigned to a worker.
    InProgress,
    /// The index is built, or needs no build.
    Finished,
    /// The build was abandoned.
    Failed,
    /// The build failed, and will be retried.
    Retry,
}

/// The state of an index for one flushed segment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct SegmentIndex {
    pub segment: SegmentId,
    pub rows: u64,
    pub state: IndexState,
    /// The message of the last failure; empty if there was none.
    pub why: String,
    /// The built index. It has no files if the build is unfinished or not needed.
    pub built: BuiltIndex,
}

/// The state of an index over all flushed segments of its collection.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct IndexProgress {
    pub index: FieldIndex,
    /// Failed if a build was abandoned, finished if no build remains, and otherwise in progress.
    pub state: IndexState,
    pub total_rows: u64,
    pub indexed_rows: u64,
    /// The number of rows in segments whose build was abandoned.
    pub failed_rows: u64,
    pub segments: u64,
    pub indexed_segments: u64,
    /// The number of segments whose build was abandoned.
    pub failed_segments: u64,
    /// The last failure message of one of the unfinished builds; empty if there is none.
    pub why: String,
}

impl IndexProgress {
    fn new(index: FieldIndex) -> Self {
        Self {
            index,
            state: IndexState::Finished,
            total_rows: 0,
            indexed_rows: 0,
            failed_rows: 0,
            segments: 0,
            indexed_segments: 0,
            failed_segments: 0,
            why: String::new(),
        }
    }

    fn add(&mut self, segment: SegmentIndex) {
        self.total_rows = self.total_rows.saturating_add(segment.rows);
        self.segments += 1;
        let state = match segment.state {
            IndexState::Finished => {
                self.indexed_rows = self.indexed_rows.saturating_add(segment.rows);
                self.indexed_segments += 1;
                return;
            }
            IndexState::Failed => {
                self.failed_rows = self.failed_rows.saturating_add(segment.rows);
                self.failed_segments += 1;
                IndexState::Failed
            }
            IndexState::Unissued | IndexState::InProgress | IndexState::Retry => IndexState::InProgress,
        };
        if self.state != IndexState::Failed {
            self.state = state;
        }
        if !segment.why.is_empty() {
            self.why = segment.why;
        }
    }
}

fn segment_state(
    metadata: &impl Rows,
    index: &FieldIndex,
    segment: &Segment,
    results: &[IndexResult],
) -> SegmentIndex {
    let result = results.iter().find(|result| result.index == index.id);
    let (state, failure, built) = match result.map(|result| &result.outcome) {
        Some(IndexOutcome::Built(built)) => (IndexState::Finished, String::new(), built.clone()),
        Some(IndexOutcome::Abandoned { why }) => (IndexState::Failed, why.clone(), BuiltIndex::default()),
        None => {
            let (state, failure) = task_state(metadata, index, segment);
            (state, failure, BuiltIndex::default())
        }
    };
    SegmentIndex {
        segment: segment.id,
        rows: segment.rows,
        state,
        why: failure,
        built,
    }
}

/// Whether clients should stop waiting for a build. Builds that all fail look like an outage, and are never set
/// aside, so time also counts.
pub(crate) fn has_failed(task: &work::state::WorkState) -> bool {
    const FAILING_MS_MAX: u64 = 600_000;
    let period = task.failing_since.zip(task.failed_on.last());
    let failing_ms = period.map_or(0, |(since, last)| last.last_at.0.saturating_sub(since.0));
    task.is_set_aside() || (task.failures >= INDEX_FAILURES_MAX && failing_ms >= FAILING_MS_MAX)
}

/// The state and failure message of a build that has no result yet.
fn task_state(metadata: &impl Rows, index: &FieldIndex, segment: &Segment) -> (IndexState, String) {
    if !build::needs_build(index, segment) {
        return (IndexState::Finished, String::new());
    }
    let task = WorkItemId::IndexTask {
        collection: segment.collection,
        segment: segment.id,
        index: index.id,
    };
    match work::work_state(metadata, task) {
        Some(work_state) if has_failed(&work_state) => (IndexState::Failed, work_state.failure),
        Some(work_state) if work_state.holder.is_some() => (IndexState::InProgress, work_state.failure),
        Some(work_state) if work_state.failures > 0 => (IndexState::Retry, work_state.failure),
        _ => (IndexState::Unissued, String::new()),
    }
}

/// The flushed segments of a collection, each with its index build results. Merging two ordered scans is much
/// faster than a lookup for each segment.
fn flushed_with_results<R: Rows>(
    metadata: &R,
    collection: CollectionId,
    after: SegmentId,
) -> impl Iterator<Item = (Segment, Vec<IndexResult>)> + use<'_, R> {
    let results = metadata.scan(
        build::results_prefix(collection),
        Some(&build::results_key(collection, after)),
    );
    let mut results = results
        .filter_map(|(key, value)| build::decode_row(&key, value))
        .peekable();
    segment::flushed_summaries(metadata, collection, after).map(move |segment| {
        while results.next_if(|row| row.segment < segment.id).is_some() {}
        let row = results.next_if(|row| row.segment == segment.id);
        (segment, row.map_or_else(Vec::new, |row| row.results))
    })
}

/// The progress of the named index, or of all indexes of the collection if `name` is empty.
pub(crate) fn statistics(
    metadata: &impl Rows,
    database: &str,
    collection: &str,
    name: &str,
) -> Result<Vec<IndexProgress>, Rejection> {
    let indexes = if name.is_empty() {
        definition::of_collection(metadata, collection::describe(metadata, database, collection)?.id)
    } else {
        vec![definition::describe(metadata, database, collection, name)?]
    };
    let mut all: Vec<_> = indexes.into_iter().map(IndexProgress::new).collect();
    if let Some(id) = all.first().map(|first| first.index.collection) {
        for (segment, results) in flushed_with_results(metadata, id, SegmentId(0)) {
            for progress in &mut all {
                progress.add(segment_state(metadata, &progress.index, &segment, &results));
            }
        }
    }
    Ok(all)
}

/// Lists the state of an index for each flushed segment, in id order. If `segment_ids` is not empty, lists
/// only those segments.
pub(crate) fn segments(
    metadata: &impl Rows,
    (database, collection, name): (&str, &str, &str),
    segment_ids: &[SegmentId],
    page: &PageRequest,
) -> Result<Page<SegmentIndex>, Rejection> {
    let index = definition::describe(metadata, database, collection, name)?;
    let id = index.collection;
    let after = match page.after(&build::results_prefix(id))? {
        None => SegmentId(0),
        Some(key) => {
            segment_of_key(&key).ok_or_else(|| Rejection::invalid("page.token", ValueRule::BadToken))?
        }
    };
    let to_item = |(segment, results): (Segment, Vec<IndexResult>)| {
        let state = segment_state(metadata, &index, &segment, &results);
        (build::results_key(id, segment.id), state)
    };
    if segment_ids.is_empty() {
        return page.collect(flushed_with_results(metadata, id, after).map(to_item));
    }
    let mut segment_ids: Vec<_> = segment_ids.iter().filter(|segment| **segment > after).collect();
    segment_ids.sort_unstable();
    segment_ids.dedup();
    let found = segment_ids
        .into_iter()
        .filter_map(|segment| segment::get(metadata, id, *segment));
    let flushed = found.filter(|segment| segment.state == SegmentState::Flushed);
    let with_results = flushed.map(|segment| {
        let results = build::results(metadata, id, segment.id);
        (segment, results)
    });
    page.collect(with_results.map(to_item))
}

fn segment_of_key(key: &[u8]) -> Option<SegmentId> {
    let ((_, segment), rest) = <(CollectionId, SegmentId)>::read(&key[1..])?;
    rest.is_empty().then_some(segment)
}

pub(crate) fn results(
    metadata: &impl Rows,
    collection: CollectionId,
    segment: SegmentId,
) -> Vec<IndexResult> {
    build::results(metadata, collection, segment)
}

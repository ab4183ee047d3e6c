//! Audits indexes: each flushed segment has one task or result for each index that needs building, and
//! nothing for other indexes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_state::{Inconsistency, Rows, TableTag};

use super::{build, definition, dropped};
use crate::object_id::{CollectionId, IndexId, SegmentId};
use crate::segment_state::SegmentState;
use crate::vector::catalog::collection::Collection;
use crate::vector::data::segment;
use crate::work;
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::job::{self, JobKind};

const BEFORE_FIRST_SEGMENT: SegmentId = SegmentId(0);

/// The index id of an index definition, or the segment id of build results. `None` if the row is invalid.
pub(crate) fn decode_row_id(key: &[u8], value: &[u8]) -> Option<u64> {
    match TableTag::of(key)? {
        TableTag::Index => definition::decode_row(key, value).map(|index| index.id.0),
        TableTag::SegmentIndex => {
            let row = build::decode_row(key, value)?;
            let is_sorted = row.results.is_sorted_by(|a, b| a.index < b.index);
            (is_sorted && !row.results.is_empty()).then_some(row.segment.0)
        }
        TableTag::DroppedIndex => dropped::DROPPED.decode(key, value).map(|row| row.segment.0),
        _ => None,
    }
}

/// Checks all index definitions, tasks and results. `collections` must be all collections, in id order.
pub(crate) fn check(rows: &impl Rows, collections: &[Collection]) -> Result<(), Inconsistency> {
    let jobs: BTreeSet<_> = job::all(rows)
        .map(|job| (job.kind, job.collection, job.part))
        .collect();
    let has_job = |kind, collection, index: IndexId| jobs.contains(&(kind, collection, index.0));
    let (mut names, mut indexed_fields) = (BTreeSet::new(), BTreeSet::new());
    let mut versions = BTreeMap::new();
    // The tasks or results that must exist, except for those that a background job is still creating.
    let mut expected = BTreeSet::new();
    for index in definition::all(rows) {
        let inconsistent = Inconsistency::Object {
            what: "index",
            id: index.id.0,
        };
        let at = collections.binary_search_by_key(&index.collection, |collection| collection.id);
        let fields = at.map(|at| &collections[at].schema.fields);
        let field_exists = fields.is_ok_and(|fields| {
            let mut fields = fields.iter();
            fields.any(|field| (field.id, &field.name) == (index.field_id, &index.field))
        });
        let is_unique = names.insert((index.collection, index.name.clone()))
            && indexed_fields.insert((index.collection, index.field_id));
        if !field_exists || !is_unique {
            return Err(inconsistent);
        }
        versions.insert((index.collection, index.id), index.version);
        if !has_job(JobKind::BuildIndex, index.collection, index.id) {
            let segments = segment::of_collection(rows, index.collection, BEFORE_FIRST_SEGMENT);
            let to_build = segments.filter(|segment| {
                segment.state == SegmentState::Flushed && build::needs_build(&index, segment)
            });
            expected.extend(to_build.map(|segment| (index.collection, segment.id, index.id)));
        }
    }
    // The error's message is "{what} {id} is inconsistent with related rows".
    let segment_error = |what: &'static str, SegmentId(id): SegmentId| Inconsistency::Object { what, id };
    // An unexpected task or result is valid while a job builds or removes its index, unless duplicated. Only
    // then is its segment looked up, because a lookup for every result in the state would be slow.
    let mut unexpected = BTreeSet::new();
    let mut check_build = |collection: CollectionId, segment: SegmentId, index: IndexId| {
        let is_being_dropped = || {
            has_job(JobKind::RemoveIndex, collection, index)
                || has_job(JobKind::RemoveIndex, collection, build::ALL_INDEXES)
        };
        let is_being_built = || {
            let segment = segment::get(rows, collection, segment);
            has_job(JobKind::BuildIndex, collection, index)
                && versions.contains_key(&(collection, index))
                && segment.is_some_and(|segment| segment.state == SegmentState::Flushed)
        };
        let key = (collection, segment, index);
        let is_valid =
            expected.remove(&key) || (unexpected.insert(key) && (is_being_dropped() || is_being_built()));
        let error = segment_error("an unexpected index task or result of segment", segment);
        is_valid.then_some(()).ok_or(error)
    };
    for (collection, row) in build::all(rows) {
        for result in row.results {
            check_build(collection, row.segment, result.index)?;
            let is_version_valid = has_job(JobKind::BuildIndex, collection, result.index)
                || versions
                    .get(&(collection, result.index))
                    .is_none_or(|version| *version == result.version);
            if !is_version_valid {
                return Err(segment_error("an index version of segment", row.segment));
            }
        }
    }
    // A retired task is no longer needed, and only waits for its worker to release it.
    for (task, _) in work::of_kind(rows, WorkKind::IndexTask).filter(|(_, state)| !state.retired) {
        if let WorkItemId::IndexTask {
            collection,
            segment,
            index,
        } = task
        {
            check_build(collection, segment, index)?;
        }
    }
    match expected.first() {
        Some((_, segment, _)) => Err(segment_error("a missing index of segment", *segment)),
        None => Ok(()),
    }
}

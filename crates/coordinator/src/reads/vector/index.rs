//! Reads of collections' indexes. An alias can be used in place of a collection name.

use quorate_state::{Page, PageRequest};

use crate::object_id::{CollectionId, IndexId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::state::CoordinatorState;
use crate::vector::index::build::IndexResult;
use crate::vector::index::definition::{self, FieldIndex};
use crate::vector::index::dropped::{self, DroppedIndex};
use crate::vector::index::progress::{self, IndexProgress, SegmentIndex};

impl CoordinatorState {
    /// An index by its ids.
    pub fn index(&self, collection: CollectionId, id: IndexId) -> Option<FieldIndex> {
        definition::get(&self.metadata.rows, collection, id)
    }

    /// An index by its name.
    pub fn describe_index(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> Result<FieldIndex, Rejection> {
        definition::describe(&self.metadata.rows, database, collection, name)
    }

    /// Lists the indexes of a collection in id order.
    pub fn list_indexes(
        &self,
        database: &str,
        collection: &str,
        page: &PageRequest,
    ) -> Result<Page<FieldIndex>, Rejection> {
        definition::list(&self.metadata.rows, database, collection, page)
    }

    /// The build progress of the named index, or of all indexes of the collection if `name` is empty.
    /// O(segments of the collection).
    pub fn index_progress(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> Result<Vec<IndexProgress>, Rejection> {
        progress::statistics(&self.metadata.rows, database, collection, name)
    }

    /// Lists the index state of each flushed segment, in id order. A non-empty `wanted` selects segments.
    pub fn list_segment_indexes(
        &self,
        (database, collection, name): (&str, &str, &str),
        wanted: &[SegmentId],
        page: &PageRequest,
    ) -> Result<Page<SegmentIndex>, Rejection> {
        progress::segments(&self.metadata.rows, (database, collection, name), wanted, page)
    }

    /// Lists the index files that are no longer needed, in the order in which they were dropped.
    pub fn list_dropped_indexes(&self, page: &PageRequest) -> Result<Page<DroppedIndex>, Rejection> {
        dropped::list(&self.metadata.rows, page)
    }

    /// The results of a segment's index builds, by index id. A query node loads them with the segment.
    pub fn index_results(&self, collection: CollectionId, segment: SegmentId) -> Vec<IndexResult> {
        progress::results(&self.metadata.rows, collection, segment)
    }
}

//! Reads of collections' indexes. An alias can be used in place of a collection name.

use super::Image;
use crate::domain::index::{self, FieldIndex, IndexProgress, IndexResult, SegmentIndex};
use crate::object_id::{CollectionId, IndexId, SegmentId};
use crate::page::{Page, PageRequest};
use crate::refusal::Refusal;

impl Image {
    /// An index by its ids.
    #[must_use]
    pub fn index(&self, collection: CollectionId, id: IndexId) -> Option<FieldIndex> {
        index::get(&self.state.meta, collection, id)
    }

    /// An index by its name.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn describe_index(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> Result<FieldIndex, Refusal> {
        index::describe(&self.state.meta, database, collection, name)
    }

    /// Lists the indexes of a collection in id order.
    ///
    /// # Errors
    /// A rejection if the page request is invalid, or there is no such collection.
    pub fn list_indexes(
        &self,
        database: &str,
        collection: &str,
        page: &PageRequest,
    ) -> Result<Page<FieldIndex>, Refusal> {
        index::list(&self.state.meta, database, collection, page)
    }

    /// The build progress of the named index, or of all indexes of the collection if `name` is empty.
    /// O(segments of the collection).
    ///
    /// # Errors
    /// A rejection if there is no such collection or index.
    pub fn index_progress(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> Result<Vec<IndexProgress>, Refusal> {
        index::statistics(&self.state.meta, database, collection, name)
    }

    /// Lists the state of an index for each flushed segment, in id order. If `wanted` is not empty, lists
    /// only those segments.
    ///
    /// # Errors
    /// A rejection if the page request is invalid, or there is no such index.
    pub fn list_segment_indexes(
        &self,
        (database, collection, name): (&str, &str, &str),
        wanted: &[SegmentId],
        page: &PageRequest,
    ) -> Result<Page<SegmentIndex>, Refusal> {
        index::segments(&self.state.meta, (database, collection, name), wanted, page)
    }

    /// The results of a segment's index builds, in index order. A query node loads these with the segment.
    #[must_use]
    pub fn index_results(&self, collection: CollectionId, segment: SegmentId) -> Vec<IndexResult> {
        index::results(&self.state.meta, collection, segment)
    }
}

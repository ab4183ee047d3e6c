//! The `Index` service: the indexes of collections.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::methods::methods;
use crate::pages::all_pages;

/// The `Index` and `SegmentIndexes` services. An empty database name means "default".
#[derive(Debug, Clone)]
pub struct Indexes {
    handle: Handle,
}

impl Indexes {
    quorate_api::with_methods!(Index, methods);
    quorate_api::with_methods!(SegmentIndexes, methods);

    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams all indexes of a collection. Each page is linearizable; the listing as a whole is not.
    pub fn list_indexes_all(
        &self,
        database: &str,
        collection: &str,
    ) -> impl Stream<Item = Result<v1::IndexInfo, Error>> + Send + use<> {
        let request = v1::ListIndexesRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            page: None,
        };
        all_pages!(self.list_indexes(request).indexes)
    }

    /// Streams an index's build state for every flushed segment of a collection. Each page is linearizable;
    /// the listing as a whole is not.
    pub fn segment_states_all(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> impl Stream<Item = Result<v1::SegmentIndexState, Error>> + Send + use<> {
        let request = v1::GetSegmentIndexStateRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            name: name.to_owned(),
            segment_ids: Vec::new(),
            page: None,
        };
        all_pages!(self.get_segment_index_state(request).states)
    }
}

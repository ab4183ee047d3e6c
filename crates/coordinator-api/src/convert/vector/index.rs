//! The messages, writes and reads of the `Index` and `SegmentIndexes` services.

use quorate_api::v1;
use quorate_coordinator::{
    AlterIndex, CollectionId, CoordinatorRejection, CoordinatorReply, CreateIndex, DropIndex, FieldIndex,
    IndexCommand, IndexOutcome, IndexProgress, IndexReply, IndexResult, IndexState, IndexType, MetricType,
    SegmentId, SegmentIndex,
};
use quorate_machine::{Command, Rejection, Reply, StateImage};
use quorate_types::limits::SEGMENTS_PER_REQUEST_MAX;

use crate::convert::proto::{IntoProto, proto_enums, proto_messages};
use crate::convert::read::{impl_reads, name_lengths};
use crate::convert::write::{Proposal, Write, request_id};
use crate::convert::{Malformed, check_count, page, valid_keys, valid_name, valid_properties};

proto_enums! {
    IndexState <=> v1::IndexState { Unissued, InProgress, Finished, Failed, Retry }
}

proto_messages! {
    self; // Names the converted value. Fields before a `;` are copied under the same name.

    FieldIndex => v1::IndexInfo {
        id, name, field, field_id, params, version;
        collection_id: self.collection,
        index_type: self.index_type.to_string(),
        metric_type: self.metric_type.map_or_else(String::new, |metric| metric.to_string()),
        created_at_ms: self.created_at,
    }
    IndexProgress => v1::IndexProgress {
        index, state, total_rows, indexed_rows, segments, indexed_segments, failed_segments;
        pending_rows: self.total_rows.saturating_sub(self.indexed_rows.saturating_add(self.failed_rows)),
        failure: self.why,
    }
    SegmentIndex => v1::SegmentIndexState {
        rows, state;
        segment_id: self.segment, failure: self.why,
        files: self.built.files, bytes: self.built.bytes,
    }
}

fn parse_name<T: Copy + std::fmt::Display>(field: &str, name: &str, all: &[T]) -> Result<T, Malformed> {
    let mut known = all.iter();
    let found = known.find(|known| known.to_string() == name);
    found.copied().ok_or_else(|| {
        let all: Vec<_> = all.iter().map(T::to_string).collect();
        Malformed::new(field, format!("is not one of {}", all.join(", ")))
    })
}

impl Write for v1::CreateIndexRequest {
    type Response = v1::CreateIndexResponse;

    fn proposal(self) -> Result<Proposal, Malformed> {
        let metric_type = match self.metric_type.as_str() {
            "" => None,
            metric_type => Some(parse_name("metric_type", metric_type, MetricType::ALL)?),
        };
        let create = CreateIndex {
            database: valid_name("database", self.database)?,
            collection: valid_name("collection", self.collection)?,
            field: valid_name("field", self.field)?,
            name: valid_name("name", self.name)?,
            index_type: parse_name("index_type", &self.index_type, IndexType::ALL)?,
            metric_type,
            params: valid_properties("params", self.params)?,
        };
        Ok(Proposal {
            command: Command::from(IndexCommand::Create(create)),
            request_id: request_id(self.request)?,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        match reply {
            Reply::Coordinator(CoordinatorReply::Index(IndexReply::Created { id })) => {
                Some(v1::CreateIndexResponse { index_id: id.0 })
            }
            _ => None,
        }
    }
}

impl Write for v1::AlterIndexRequest {
    type Response = v1::AlterIndexResponse;

    fn proposal(self) -> Result<Proposal, Malformed> {
        let alter = AlterIndex {
            database: valid_name("database", self.database)?,
            collection: valid_name("collection", self.collection)?,
            name: valid_name("name", self.name)?,
            set: valid_properties("set", self.set)?,
            remove: valid_keys("remove", self.remove)?,
        };
        Ok(Proposal {
            command: Command::from(IndexCommand::Alter(alter)),
            request_id: request_id(self.request)?,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        match reply {
            Reply::Coordinator(CoordinatorReply::Index(IndexReply::Altered)) => {
                Some(v1::AlterIndexResponse {})
            }
            _ => None,
        }
    }
}

impl Write for v1::DropIndexRequest {
    type Response = v1::DropIndexResponse;

    fn proposal(self) -> Result<Proposal, Malformed> {
        let drop = DropIndex {
            database: valid_name("database", self.database)?,
            collection: valid_name("collection", self.collection)?,
            name: valid_name("name", self.name)?,
        };
        Ok(Proposal {
            command: Command::from(IndexCommand::Drop(drop)),
            request_id: request_id(self.request)?,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        match reply {
            Reply::Coordinator(CoordinatorReply::Index(IndexReply::Dropped { existed })) => {
                Some(v1::DropIndexResponse { existed })
            }
            _ => None,
        }
    }
}

impl_reads! {
    self, image; // Names the request and the read-only view of the state for the entries below.

    DescribeIndexRequest -> DescribeIndexResponse {
        check name_lengths!(self.database, self.collection, self.name);
        check selects_one_index(&self.name);
        respond { index: image.describe_index(&self.database, &self.collection, &self.name)?.into_proto() }
    }

    ListIndexesRequest -> ListIndexesResponse {
        check name_lengths!(self.database, self.collection);
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_indexes(&self.database, &self.collection, page);
        let (indexes, next_token) = page::read(self.page.as_ref(), list)?;
        respond { indexes, next_token }
    }

    GetIndexBuildProgressRequest -> GetIndexBuildProgressResponse {
        check name_lengths!(self.database, self.collection, self.name);
        check selects_one_index(&self.name);
        let found = image.index_progress(&self.database, &self.collection, &self.name)?;
        respond { progress: found.into_iter().next().into_proto() }
    }

    GetSegmentIndexStateRequest -> GetSegmentIndexStateResponse {
        check name_lengths!(self.database, self.collection, self.name);
        check selects_one_index(&self.name);
        check check_count("segment_ids", self.segment_ids.len(), SEGMENTS_PER_REQUEST_MAX);
        check page::check(self.page.as_ref());
        let segments = self.segment_ids.iter().copied().map(SegmentId).collect::<Vec<_>>();
        let index = (self.database.as_str(), self.collection.as_str(), self.name.as_str());
        let list = |page: &_| image.list_segment_indexes(index, &segments, page);
        let (states, next_token) = page::read(self.page.as_ref(), list)?;
        respond { states, next_token }
    }

    GetSegmentIndexesRequest -> GetSegmentIndexesResponse {
        let indexes = built_indexes(image, CollectionId(self.collection_id), SegmentId(self.segment_id))?;
        respond { indexes }
    }

    GetIndexStatisticsRequest -> GetIndexStatisticsResponse {
        check name_lengths!(self.database, self.collection);
        respond { indexes: image.index_progress(&self.database, &self.collection, "")?.into_proto() }
    }
}

/// Rejects an empty name, which would select all indexes.
fn selects_one_index(name: &str) -> Result<(), Malformed> {
    if name.is_empty() {
        return Err(Malformed::new("name", "is empty; name the index"));
    }
    Ok(())
}

fn built_indexes(
    image: &StateImage,
    collection: CollectionId,
    segment: SegmentId,
) -> Result<Vec<v1::SegmentIndex>, Rejection> {
    if image.segment(collection, segment).is_none() {
        return Err(Rejection::Coordinator(CoordinatorRejection::SegmentNotFound {
            collection,
            segment,
        }));
    }
    let built = |result: IndexResult| {
        let IndexOutcome::Built(built) = result.outcome else {
            return None;
        };
        // The results of a dropped index remain until a background job has removed them.
        let index = image.index(collection, result.index)?;
        Some(v1::SegmentIndex {
            index: index.into_proto(),
            files: built.files,
            bytes: built.bytes,
        })
    };
    let results = image.index_results(collection, segment);
    Ok(results.into_iter().filter_map(built).collect())
}

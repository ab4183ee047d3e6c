//! Converts index requests and responses.

use quorate_api::v1;
use quorate_replica::machine::{
    AlterIndex, CollectionId, Command, CreateIndex, DropIndex, FieldIndex, Image, IndexCommand, IndexOutcome,
    IndexProgress, IndexReply, IndexResult, IndexState, IndexType, MetricType, Refusal, Reply, SegmentId,
    SegmentIndex,
};
use quorate_types::limits::SEGMENTS_PER_REQUEST_MAX;

use super::read::{Read, names, position};
use super::write::{Proposal, Write, request_id};
use super::{Malformed, count, keys, name, page, properties};

/// Finds the value in `all` whose display name is `name`.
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
            database: name("database", self.database)?,
            collection: name("collection", self.collection)?,
            field: name("field", self.field)?,
            name: name("name", self.name)?,
            index_type: parse_name("index_type", &self.index_type, IndexType::ALL)?,
            metric_type,
            params: properties("params", self.params)?,
        };
        Ok(Proposal {
            command: Command::Index(IndexCommand::Create(create)),
            request: request_id(self.request)?,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        match reply {
            Reply::Index(IndexReply::Created { id }) => Some(v1::CreateIndexResponse { index_id: id.0 }),
            _ => None,
        }
    }
}

impl Write for v1::AlterIndexRequest {
    type Response = v1::AlterIndexResponse;

    fn proposal(self) -> Result<Proposal, Malformed> {
        let alter = AlterIndex {
            database: name("database", self.database)?,
            collection: name("collection", self.collection)?,
            name: name("name", self.name)?,
            set: properties("set", self.set)?,
            remove: keys("remove", self.remove)?,
        };
        Ok(Proposal {
            command: Command::Index(IndexCommand::Alter(alter)),
            request: request_id(self.request)?,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        match reply {
            Reply::Index(IndexReply::Altered) => Some(v1::AlterIndexResponse {}),
            _ => None,
        }
    }
}

impl Write for v1::DropIndexRequest {
    type Response = v1::DropIndexResponse;

    fn proposal(self) -> Result<Proposal, Malformed> {
        let drop = DropIndex {
            database: name("database", self.database)?,
            collection: name("collection", self.collection)?,
            name: name("name", self.name)?,
        };
        Ok(Proposal {
            command: Command::Index(IndexCommand::Drop(drop)),
            request: request_id(self.request)?,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        match reply {
            Reply::Index(IndexReply::Dropped { existed }) => Some(v1::DropIndexResponse { existed }),
            _ => None,
        }
    }
}

impl Read for v1::DescribeIndexRequest {
    type Response = v1::DescribeIndexResponse;

    fn check(&self) -> Result<(), Malformed> {
        check_index_name(&self.database, &self.collection, &self.name)
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let index = image.describe_index(&self.database, &self.collection, &self.name)?;
        Ok(v1::DescribeIndexResponse {
            index: Some(to_proto(index)),
            position: position(image),
        })
    }
}

impl Read for v1::ListIndexesRequest {
    type Response = v1::ListIndexesResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let list = |page: &_| image.list_indexes(&self.database, &self.collection, page);
        let (indexes, next_token) = page::read(self.page.as_ref(), list, to_proto)?;
        Ok(v1::ListIndexesResponse {
            indexes,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::GetIndexBuildProgressRequest {
    type Response = v1::GetIndexBuildProgressResponse;

    fn check(&self) -> Result<(), Malformed> {
        check_index_name(&self.database, &self.collection, &self.name)
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let found = image.index_progress(&self.database, &self.collection, &self.name)?;
        Ok(v1::GetIndexBuildProgressResponse {
            progress: found.into_iter().next().map(progress),
            position: position(image),
        })
    }
}

impl Read for v1::GetSegmentIndexStateRequest {
    type Response = v1::GetSegmentIndexStateResponse;

    fn check(&self) -> Result<(), Malformed> {
        check_index_name(&self.database, &self.collection, &self.name)?;
        count("segment_ids", self.segment_ids.len(), SEGMENTS_PER_REQUEST_MAX)?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let wanted: Vec<_> = self.segment_ids.iter().copied().map(SegmentId).collect();
        let index_name = (
            self.database.as_str(),
            self.collection.as_str(),
            self.name.as_str(),
        );
        let list = |page: &_| image.list_segment_indexes(index_name, &wanted, page);
        let (states, next_token) = page::read(self.page.as_ref(), list, segment)?;
        Ok(v1::GetSegmentIndexStateResponse {
            states,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::GetSegmentIndexesRequest {
    type Response = v1::GetSegmentIndexesResponse;

    fn check(&self) -> Result<(), Malformed> {
        Ok(())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let (collection, segment) = (CollectionId(self.collection_id), SegmentId(self.segment_id));
        if image.segment(collection, segment).is_none() {
            return Err(Refusal::SegmentNotFound { collection, segment });
        }
        let built = |result: IndexResult| {
            let IndexOutcome::Built(built) = result.outcome else {
                return None;
            };
            // The results of a dropped index remain until a background job has removed them.
            let index = image.index(collection, result.index)?;
            Some(v1::SegmentIndex {
                index: Some(to_proto(index)),
                files: built.files,
                bytes: built.bytes,
            })
        };
        let results = image.index_results(collection, segment);
        Ok(v1::GetSegmentIndexesResponse {
            indexes: results.into_iter().filter_map(built).collect(),
            position: position(image),
        })
    }
}

impl Read for v1::GetIndexStatisticsRequest {
    type Response = v1::GetIndexStatisticsResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let found = image.index_progress(&self.database, &self.collection, "")?;
        Ok(v1::GetIndexStatisticsResponse {
            indexes: found.into_iter().map(progress).collect(),
            position: position(image),
        })
    }
}

/// Validates the names that identify one index. An empty name is rejected because it would select all
/// indexes.
fn check_index_name(database: &str, collection: &str, name: &str) -> Result<(), Malformed> {
    names(&[("database", database), ("collection", collection), ("name", name)])?;
    match name {
        "" => Err(Malformed::new("name", "is empty; name the index")),
        _ => Ok(()),
    }
}

pub(super) fn to_proto(index: FieldIndex) -> v1::IndexInfo {
    v1::IndexInfo {
        id: index.id.0,
        collection_id: index.collection.0,
        name: index.name,
        field: index.field,
        field_id: index.field_id,
        index_type: index.index_type.to_string(),
        metric_type: index
            .metric_type
            .map_or_else(String::new, |metric| metric.to_string()),
        params: index.params,
        version: index.version,
        created_at_ms: index.created_at.0,
    }
}

fn progress(progress: IndexProgress) -> v1::IndexProgress {
    let done = progress.indexed_rows.saturating_add(progress.failed_rows);
    v1::IndexProgress {
        index: Some(to_proto(progress.index)),
        state: state(progress.state).into(),
        total_rows: progress.total_rows,
        indexed_rows: progress.indexed_rows,
        pending_rows: progress.total_rows.saturating_sub(done),
        segments: progress.segments,
        indexed_segments: progress.indexed_segments,
        failed_segments: progress.failed_segments,
        failure: progress.why,
    }
}

fn segment(segment: SegmentIndex) -> v1::SegmentIndexState {
    v1::SegmentIndexState {
        segment_id: segment.segment.0,
        rows: segment.rows,
        state: state(segment.state).into(),
        failure: segment.why,
        files: segment.built.files,
        bytes: segment.built.bytes,
    }
}

fn state(state: IndexState) -> v1::IndexState {
    match state {
        IndexState::Unissued => v1::IndexState::Unissued,
        IndexState::InProgress => v1::IndexState::InProgress,
        IndexState::Finished => v1::IndexState::Finished,
        IndexState::Failed => v1::IndexState::Failed,
        IndexState::Retry => v1::IndexState::Retry,
    }
}

#[cfg(test)]
mod tests {
    use quorate_replica::machine::{BuiltIndex, IndexId, Machine};
    use quorate_types::LogTime;

    use super::*;

    fn n(text: &str) -> String {
        text.to_owned()
    }

    fn create() -> v1::CreateIndexRequest {
        v1::CreateIndexRequest {
            collection: n("books"),
            field: n("vector"),
            index_type: n("HNSW"),
            ..Default::default()
        }
    }

    #[test]
    fn request_converts_to_its_command() {
        let params = [(n("M"), n("16"))];
        let request = v1::CreateIndexRequest {
            database: n("db"),
            name: n("i"),
            metric_type: n("L2"),
            params: params.clone().into(),
            ..create()
        };
        let want = Command::Index(IndexCommand::Create(CreateIndex {
            database: n("db"),
            collection: n("books"),
            field: n("vector"),
            name: n("i"),
            index_type: IndexType::Hnsw,
            metric_type: Some(MetricType::L2),
            params: params.into(),
        }));
        assert_eq!(request.proposal().map(|proposal| proposal.command), Ok(want));
    }

    #[test]
    fn malformed_request_names_the_field() {
        let long = "x".repeat(256);
        let error_of = |checked: Result<(), Malformed>| checked.expect_err("malformed").to_string();
        let describe = |name: &str| v1::DescribeIndexRequest {
            name: n(name),
            ..Default::default()
        };
        let token = Some(v1::Page {
            rows: 0,
            token: "f".repeat(9_999),
        });
        let cases = [
            (
                error_of(v1::CreateIndexRequest::default().proposal().map(drop)),
                "index_type is not one of AUTOINDEX, FLAT, IVF_FLAT, ",
            ),
            (
                error_of(
                    v1::CreateIndexRequest {
                        metric_type: n("cosine"),
                        ..create()
                    }
                    .proposal()
                    .map(drop),
                ),
                "metric_type is not one of L2, IP, COSINE, ",
            ),
            (
                error_of(
                    v1::CreateIndexRequest {
                        field: long.clone(),
                        ..create()
                    }
                    .proposal()
                    .map(drop),
                ),
                "field has 256 bytes",
            ),
            (
                error_of(
                    v1::CreateIndexRequest {
                        request: Some(v1::RequestId::default()),
                        ..create()
                    }
                    .proposal()
                    .map(drop),
                ),
                "request.client_id has 0 bytes",
            ),
            (
                error_of(
                    v1::AlterIndexRequest {
                        remove: vec![long.clone()],
                        ..Default::default()
                    }
                    .proposal()
                    .map(drop),
                ),
                "remove[0] has 256 bytes",
            ),
            (
                error_of(
                    v1::DropIndexRequest {
                        collection: long.clone(),
                        ..Default::default()
                    }
                    .proposal()
                    .map(drop),
                ),
                "collection has 256 bytes",
            ),
            (error_of(describe("").check()), "name is empty; name the index"),
            (error_of(describe(&long).check()), "name has 256 bytes"),
            (
                error_of(
                    v1::ListIndexesRequest {
                        page: token.clone(),
                        ..Default::default()
                    }
                    .check(),
                ),
                "page.token has 9999 bytes",
            ),
            (
                error_of(v1::GetIndexBuildProgressRequest::default().check()),
                "name is empty",
            ),
            (
                error_of(
                    v1::GetSegmentIndexStateRequest {
                        name: n("i"),
                        segment_ids: vec![1; 1_001],
                        ..Default::default()
                    }
                    .check(),
                ),
                "segment_ids has 1001 entries; at most 1000 are allowed",
            ),
            (
                error_of(
                    v1::GetSegmentIndexStateRequest {
                        name: n("i"),
                        page: token,
                        ..Default::default()
                    }
                    .check(),
                ),
                "page.token has 9999 bytes",
            ),
            (
                error_of(
                    v1::GetIndexStatisticsRequest {
                        database: long,
                        ..Default::default()
                    }
                    .check(),
                ),
                "database has 256 bytes",
            ),
        ];
        for (got, want) in cases {
            assert!(got.starts_with(want), "{got}, not {want}");
        }
    }

    #[test]
    fn reads_of_a_missing_collection_are_rejected() {
        let image = Machine::genesis().image();
        let name = n("i");
        let described = v1::DescribeIndexRequest {
            name: name.clone(),
            ..Default::default()
        }
        .response(&image);
        let progress = v1::GetIndexBuildProgressRequest {
            name: name.clone(),
            ..Default::default()
        }
        .response(&image);
        let states = v1::GetSegmentIndexStateRequest {
            name,
            ..Default::default()
        }
        .response(&image);
        let refusals = [
            described.map(drop),
            progress.map(drop),
            states.map(drop),
            v1::ListIndexesRequest::default().response(&image).map(drop),
            v1::GetIndexStatisticsRequest::default()
                .response(&image)
                .map(drop),
        ];
        for refused in refusals {
            assert!(
                matches!(refused, Err(Refusal::CollectionNotFound { .. })),
                "{refused:?}"
            );
        }
    }

    #[test]
    fn index_messages_keep_every_field() {
        let index = FieldIndex {
            collection: CollectionId(3),
            id: IndexId(4),
            name: n("i"),
            field_id: 101,
            field: n("vector"),
            index_type: IndexType::BinFlat,
            metric_type: Some(MetricType::Jaccard),
            params: [(n("k"), n("v"))].into(),
            version: 2,
            created_at: LogTime(9),
        };
        let info = v1::IndexInfo {
            id: 4,
            collection_id: 3,
            name: n("i"),
            field: n("vector"),
            field_id: 101,
            index_type: n("BIN_FLAT"),
            metric_type: n("JACCARD"),
            params: [(n("k"), n("v"))].into(),
            version: 2,
            created_at_ms: 9,
        };
        let got = progress(IndexProgress {
            index,
            state: IndexState::Failed,
            total_rows: 100,
            indexed_rows: 50,
            failed_rows: 20,
            segments: 9,
            indexed_segments: 5,
            failed_segments: 2,
            why: n("no room"),
        });
        let want = v1::IndexProgress {
            index: Some(info),
            state: v1::IndexState::Failed.into(),
            total_rows: 100,
            indexed_rows: 50,
            pending_rows: 30,
            segments: 9,
            indexed_segments: 5,
            failed_segments: 2,
            failure: n("no room"),
        };
        assert_eq!(got, want);
        let built = BuiltIndex {
            files: vec![n("a")],
            bytes: 7,
        };
        let got = segment(SegmentIndex {
            segment: SegmentId(5),
            rows: 6,
            state: IndexState::Finished,
            why: n(""),
            built,
        });
        let want = v1::SegmentIndexState {
            segment_id: 5,
            rows: 6,
            state: v1::IndexState::Finished.into(),
            failure: n(""),
            files: vec![n("a")],
            bytes: 7,
        };
        assert_eq!(got, want);
    }
}

//! Resolves the selectors by which requests name workers and work items (channels, segments and index tasks).
//!
//! A selector that matches nothing yields an error, never an empty result.

use quorate_api::v1;
use quorate_coordinator::{
    CollectionId, CoordinatorRejection, IndexId, IndexOutcome, QueryReplicaId, SegmentId, WorkItemId,
    WorkKind, WorkerId, WorkerKind,
};
use quorate_machine::{Rejection, StateImage};
use quorate_types::limits::{NAME_BYTES_MAX, WORKER_TEXT_BYTES_MAX};

use crate::convert::proto::ProtoEnum;
use crate::convert::{Malformed, WorkerLookupError, valid_string};

const NO_REPLICA: QueryReplicaId = QueryReplicaId(0);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WorkerSelector {
    Id(WorkerId),
    Name { name: String, kind: Option<WorkerKind> },
}

pub(crate) fn worker_selector(
    field: &str,
    selector: Option<v1::WhichWorker>,
) -> Result<WorkerSelector, Malformed> {
    let selector = selector.ok_or_else(|| Malformed::missing(field))?;
    if selector.worker_id != 0 {
        return Ok(WorkerSelector::Id(WorkerId(selector.worker_id)));
    }
    let parse_name = || {
        let kind = WorkerKind::optional("kind", selector.kind)?;
        let name = valid_string("name", selector.name, WORKER_TEXT_BYTES_MAX)?;
        if name.is_empty() {
            return Err(Malformed::new(
                "name",
                "is empty; name the worker, or give its worker_id",
            ));
        }
        Ok(WorkerSelector::Name { name, kind })
    };
    parse_name().map_err(|malformed| malformed.nested_in(field))
}

impl WorkerSelector {
    /// Resolves the selector. An id is returned unchecked, so that worker may not exist.
    pub(crate) fn resolve(&self, image: &StateImage) -> Result<WorkerId, WorkerLookupError> {
        let (name, kind) = match self {
            Self::Id(id) => return Ok(*id),
            Self::Name { name, kind } => (name, kind),
        };
        let kinds = WorkerKind::ALL
            .iter()
            .filter(|other| kind.is_none_or(|kind| kind == **other));
        let named = kinds.filter_map(|kind| image.session_of(*kind, name)?.work_as);
        match named.collect::<Vec<_>>()[..] {
            [] => Err(WorkerLookupError::NotFound(name.clone())),
            [worker_id] => Ok(worker_id),
            _ => Err(WorkerLookupError::Ambiguous(name.clone())),
        }
    }
}

/// Selects work items of one collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WorkSelector {
    database: String,
    collection: String,
    replica: Option<QueryReplicaId>,
    target: Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Channels,
    Channel(u32),
    Segment(SegmentId),
    IndexTask(SegmentId, IndexId),
}

pub(crate) fn work_selector(field: &str, selector: Option<v1::WhichWork>) -> Result<WorkSelector, Malformed> {
    let selector = selector.ok_or_else(|| Malformed::missing(field))?;
    let parse = || {
        let target = target(&selector)?;
        let collection = valid_string("collection", selector.collection, NAME_BYTES_MAX)?;
        if collection.is_empty() {
            return Err(Malformed::new("collection", "is empty"));
        }
        Ok(WorkSelector {
            database: valid_string("database", selector.database, NAME_BYTES_MAX)?,
            collection,
            replica: (selector.replica_id != 0).then_some(QueryReplicaId(selector.replica_id)),
            target,
        })
    };
    parse().map_err(|malformed| malformed.nested_in(field))
}

fn target(selector: &v1::WhichWork) -> Result<Target, Malformed> {
    let segment = SegmentId(selector.segment_id);
    if selector.index_id != 0 {
        if selector.segment_id == 0 || selector.shard.is_some() || selector.replica_id != 0 {
            let why = "requires segment_id and cannot be combined with shard or replica_id; an index \
                 task has a segment and an index";
            return Err(Malformed::new("index_id", why));
        }
        return Ok(Target::IndexTask(segment, IndexId(selector.index_id)));
    }
    match (selector.segment_id, selector.shard) {
        (0, None) => Ok(Target::Channels),
        (0, Some(shard)) => Ok(Target::Channel(shard)),
        (_, None) => Ok(Target::Segment(segment)),
        (_, Some(_)) => {
            let why = "cannot be combined with segment_id; give one of them";
            Err(Malformed::new("shard", why))
        }
    }
}

impl WorkSelector {
    pub(crate) fn selects_all_channels(&self) -> bool {
        self.target == Target::Channels && self.replica.is_none()
    }

    /// Resolves the selector to at least one work item in `image`. For a
    /// segment, it includes items that do not exist, so that the `Explain` RPC can say why they do not.
    pub(crate) fn resolve(&self, image: &StateImage) -> Result<Vec<WorkItemId>, Rejection> {
        let description = image.describe_collection(&self.database, &self.collection)?;
        let collection = description.id;
        let (items, segment) = match self.target {
            Target::Channels => (self.channels(image, collection), None),
            Target::Channel(shard) => {
                image.channel(collection, shard)?;
                let mut channels = self.channels(image, collection);
                channels.retain(|work| work.local_id() == u64::from(shard));
                (channels, None)
            }
            Target::Segment(segment) => (self.segment_items(image, collection, segment), Some(segment)),
            Target::IndexTask(segment, index) => {
                let task = WorkItemId::IndexTask {
                    collection,
                    segment,
                    index,
                };
                (vec![task], Some(segment))
            }
        };
        let exists = |work: &WorkItemId| image.work_state(*work).is_some();
        if let Some(segment) = segment
            && image.segment(collection, segment).is_none()
            && !items.iter().any(exists)
        {
            return Err(Rejection::Coordinator(CoordinatorRejection::SegmentNotFound {
                collection,
                segment,
            }));
        }
        match self.replica {
            Some(id) if items.is_empty() => {
                Err(Rejection::Coordinator(CoordinatorRejection::ReplicaNotFound {
                    collection: description.name,
                    id,
                }))
            }
            _ => Ok(items),
        }
    }

    /// The collection's data channels and query channels. If a replica is selected, only its query channels.
    fn channels(&self, image: &StateImage, collection: CollectionId) -> Vec<WorkItemId> {
        let channels = |kind| image.work_items(kind, collection).map(|(work, _)| work);
        let is_selected = |work: &WorkItemId| self.replica.is_none_or(|replica| replica.0 == work.scope());
        let data_channels = channels(WorkKind::DataChannel).filter(|_| self.replica.is_none());
        let query_channels = channels(WorkKind::QueryChannel).filter(is_selected);
        data_channels.chain(query_channels).collect()
    }

    /// A segment's work item in each selected replica. If no replica is selected, also its index tasks.
    fn segment_items(
        &self,
        image: &StateImage,
        collection: CollectionId,
        segment: SegmentId,
    ) -> Vec<WorkItemId> {
        let in_replica = |replica| WorkItemId::QuerySegment {
            collection,
            replica,
            segment,
        };
        let load = image.load(collection);
        // A replica that is being released may still have a work item for the segment.
        let is_served = |replica: &QueryReplicaId| {
            let is_loaded = load.as_ref().is_some_and(|load| load.replica(*replica).is_some());
            is_loaded || image.work_state(in_replica(*replica)).is_some()
        };
        let mut replicas = self.channels(image, collection);
        replicas.retain(|work| work.kind() == WorkKind::QueryChannel);
        let mut replicas: Vec<_> = replicas.iter().map(|work| QueryReplicaId(work.scope())).collect();
        replicas.dedup();
        replicas.retain(is_served);
        let mut items: Vec<_> = replicas.into_iter().map(in_replica).collect();
        if self.replica.is_some() {
            return items;
        }
        if items.is_empty() {
            // No replica serves the segment. A placeholder lets `Explain` report that it is not loaded.
            items.push(in_replica(NO_REPLICA));
        }
        let tasks = image.work_items_of_scope(WorkKind::IndexTask, collection, segment.0);
        items.extend(tasks.map(|(work, _)| work));
        let results = image.index_results(collection, segment).into_iter();
        let abandoned = results.filter(|result| matches!(result.outcome, IndexOutcome::Abandoned { .. }));
        items.extend(abandoned.map(|result| WorkItemId::IndexTask {
            collection,
            segment,
            index: result.index,
        }));
        items
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{CoordinatorReply, DataCommand, DataReply, RowRequest};
    use quorate_machine::{Command, Reply};
    use quorate_state::PageRequest;
    use quorate_types::Index;

    use super::*;
    use crate::convert::response_tests::machine;

    #[test]
    fn malformed_worker_selector_names_the_field() {
        let named = |name: &str, kind| {
            Some(v1::WhichWorker {
                name: name.to_owned(),
                kind,
                ..Default::default()
            })
        };
        let cases: Vec<(&str, Option<v1::WhichWorker>, Option<&str>)> = vec![
            ("no selector", None, Some("worker is missing")),
            (
                "no name",
                named("", 0),
                Some("worker.name is empty; name the worker, or give its worker_id"),
            ),
            (
                "a long name",
                named(&"x".repeat(10_000), 0),
                Some("worker.name has 10000 bytes; at most 255 are allowed"),
            ),
            (
                "an unknown kind",
                named("q1", 9),
                Some("worker.kind has the unknown value 9; the client may be from a newer release"),
            ),
            ("a valid name", named("q1", 0), None),
        ];
        for (case, selector, want) in cases {
            let got = worker_selector("worker", selector).map_err(|malformed| malformed.to_string());
            assert_eq!(got.err().as_deref(), want, "{case}");
        }
    }

    #[test]
    fn malformed_work_selector_names_the_field() {
        let selector = |change: fn(&mut v1::WhichWork)| {
            let mut selector = v1::WhichWork {
                collection: "books".to_owned(),
                ..Default::default()
            };
            change(&mut selector);
            Some(selector)
        };
        let cases: Vec<(&str, Option<v1::WhichWork>, Option<&str>)> = vec![
            ("no selector", None, Some("work is missing")),
            (
                "no collection",
                selector(|selector| selector.collection.clear()),
                Some("work.collection is empty"),
            ),
            (
                "a long name",
                selector(|selector| selector.collection = "x".repeat(10_000)),
                Some("work.collection has 10000 bytes; at most 255 are allowed"),
            ),
            (
                "a segment and a shard",
                selector(|selector| (selector.segment_id, selector.shard) = (7, Some(0))),
                Some("work.shard cannot be combined with segment_id; give one of them"),
            ),
            (
                "an index without a segment",
                selector(|selector| selector.index_id = 7),
                Some(
                    "work.index_id requires segment_id and cannot be combined with shard or replica_id; an index task has a segment and an index",
                ),
            ),
            (
                "an index of a segment",
                selector(|selector| (selector.segment_id, selector.index_id) = (7, 8)),
                None,
            ),
            ("all channels", selector(|_| ()), None),
        ];
        for (case, selector, want) in cases {
            let got = work_selector("work", selector).map_err(|malformed| malformed.to_string());
            assert_eq!(got.err().as_deref(), want, "{case}");
        }
    }

    /// A state in which "books" (loaded) and "papers" (not loaded) each have a growing segment, and the ids
    /// of those segments.
    fn with_growing_segments() -> (StateImage, [u64; 2]) {
        let mut machine = machine();
        let image = machine.image();
        let wanted = ["books", "papers"].map(|name| {
            let partitions = image.list_partitions("", name, &PageRequest::default());
            RowRequest {
                collection: image
                    .describe_collection("", name)
                    .expect("the collection exists")
                    .id,
                partition: partitions.expect("a page").items[0].id,
                shard: 0,
                rows: 1,
            }
        });
        let command = Command::from(DataCommand::AssignSegment {
            wanted: wanted.into(),
        });
        let applied = machine.apply(Index(5), &command.encode(7, None));
        let reply = applied.expect("an entry").outcome.expect("accepted");
        let Reply::Coordinator(CoordinatorReply::Data(DataReply::Assigned { rows, .. })) = reply else {
            panic!("{reply:?}")
        };
        (machine.image(), [rows[0].segment.0, rows[1].segment.0])
    }

    #[test]
    fn work_selector_resolves_or_reports_what_is_missing() {
        use WorkKind::{DataChannel, IndexTask, QueryChannel, QuerySegment};
        let (image, [books_segment, papers_segment]) = with_growing_segments();
        let books = image
            .describe_collection("", "books")
            .expect("the collection exists")
            .id;
        let replica = image.load(books).expect("books is loaded").replicas[0].id.0;
        let found = |collection: &str, change: &dyn Fn(&mut v1::WhichWork)| {
            let mut selector = v1::WhichWork {
                collection: collection.to_owned(),
                ..Default::default()
            };
            change(&mut selector);
            let selector = work_selector("work", Some(selector)).expect("well-formed");
            let items = selector.resolve(&image).map_err(|error| error.to_string())?;
            Ok(items.iter().map(WorkItemId::kind).collect::<Vec<_>>())
        };
        let all_channels = [
            DataChannel,
            DataChannel,
            QueryChannel,
            QueryChannel,
            QueryChannel,
            QueryChannel,
        ];
        let not_found = |what: &str| {
            Err(format!(
                "{what} in collection {books}; it may have been dropped and purged"
            ))
        };
        let cases: Vec<(&str, Result<Vec<WorkKind>, String>, Result<Vec<WorkKind>, String>)> = vec![
            ("all channels", found("books", &|_| ()), Ok(all_channels.into())),
            (
                "a shard",
                found("books", &|selector| selector.shard = Some(1)),
                Ok(vec![DataChannel, QueryChannel, QueryChannel]),
            ),
            (
                "a replica",
                found("books", &|selector| selector.replica_id = replica),
                Ok(vec![QueryChannel, QueryChannel]),
            ),
            (
                "a segment that no worker has loaded yet, in each replica",
                found("books", &|selector| selector.segment_id = books_segment),
                Ok(vec![QuerySegment, QuerySegment]),
            ),
            (
                "a segment of a collection that is not loaded",
                found("papers", &|selector| selector.segment_id = papers_segment),
                Ok(vec![QuerySegment]),
            ),
            (
                "an index of a segment",
                found("books", &|selector| {
                    (selector.segment_id, selector.index_id) = (books_segment, 9)
                }),
                Ok(vec![IndexTask]),
            ),
            (
                "an unknown shard",
                found("books", &|selector| selector.shard = Some(2)),
                Err(format!("collection {books} has no shard 2")),
            ),
            (
                "an unknown replica",
                found("books", &|selector| selector.replica_id = 999),
                Err("the collection \"books\" has no replica 999; perhaps it was released".to_owned()),
            ),
            (
                "an unknown segment",
                found("books", &|selector| selector.segment_id = 999),
                not_found("there is no segment 999"),
            ),
            (
                "an index of a missing segment",
                found("books", &|selector| {
                    (selector.segment_id, selector.index_id) = (999, 9)
                }),
                not_found("there is no segment 999"),
            ),
        ];
        for (case, got, want) in cases {
            assert_eq!(got, want, "{case}");
        }
    }
}

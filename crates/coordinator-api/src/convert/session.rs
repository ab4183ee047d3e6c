//! Converts workers and their sessions to and from protobuf messages.

use std::collections::BTreeMap;

use quorate_api::v1;
use quorate_coordinator::{CLIENT_PROCESS_CAPACITY, LeaseId, Session, Worker, WorkerKind};
use quorate_types::Epoch;
use quorate_types::limits::{ADDRESS_BYTES_MAX, WORKER_CAPACITIES_MAX, WORKER_TEXT_BYTES_MAX};

use super::proto::{IntoProto, ProtoEnum, proto_enums, proto_messages};
use super::read::impl_reads;
use super::{Malformed, check_count, check_map_entry, page, valid_string};

proto_enums! {
    WorkerKind <=> v1::WorkerKind { Proxy, QueryNode, DataNode, IndexNode }
}

proto_messages! {
    self; // Names the converted value. Fields before a `;` are copied under the same name.

    Worker => v1::Worker { kind, name, address, zone, resource_group; capacity: own_capacities(self.capacity) }
    Session => v1::Session { epoch, worker, ttl_ms; session_id: self.id, opened_at_ms: self.opened_at }
}

impl_reads! {
    self, image; // Names the request and the read-only view of the state for the entry below.

    ListSessionsRequest -> ListSessionsResponse {
        check WorkerKind::optional("kind", self.kind);
        check page::check(self.page.as_ref());
        // The check has already rejected unknown kinds.
        let kind = WorkerKind::optional("kind", self.kind).unwrap_or_default();
        let (sessions, next_token) = page::read(self.page.as_ref(), |page| image.list_sessions(kind, page))?;
        respond { sessions, next_token }
    }
}

fn own_capacities(mut stored: BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    stored.remove(CLIENT_PROCESS_CAPACITY);
    stored
}

/// Stores the id of the worker's process, if its capacities leave room. Otherwise it has its TTL after a failover.
pub(crate) fn with_process(mut worker: Worker, process: Option<u64>) -> Worker {
    if let Some(process) = process.filter(|_| worker.capacity.len() < WORKER_CAPACITIES_MAX) {
        worker
            .capacity
            .insert(CLIENT_PROCESS_CAPACITY.to_owned(), process);
    }
    worker
}

/// The first request on a worker's stream.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum OpenRequest {
    New { worker: Worker, ttl_ms: u64 },
    Resume { session: LeaseId, epoch: Epoch },
}

pub(crate) fn open_request(open: v1::OpenSession) -> Result<OpenRequest, Malformed> {
    match (open.session_id, open.epoch) {
        (0, 0) => {
            let worker = open.worker.ok_or_else(|| Malformed::missing("worker"))?;
            let worker = self::worker(worker).map_err(|malformed| malformed.nested_in("worker"))?;
            Ok(OpenRequest::New {
                worker,
                ttl_ms: open.ttl_ms,
            })
        }
        (0, _) => Err(Malformed::new(
            "session_id",
            "is missing but epoch is set; give both or neither",
        )),
        (_, 0) => Err(Malformed::new(
            "epoch",
            "is missing but session_id is set; give both or neither",
        )),
        (session, epoch) => Ok(OpenRequest::Resume {
            session: LeaseId(session),
            epoch: Epoch(epoch),
        }),
    }
}

fn worker(worker: v1::Worker) -> Result<Worker, Malformed> {
    let kind = WorkerKind::required("kind", worker.kind)?;
    check_count("capacity", worker.capacity.len(), WORKER_CAPACITIES_MAX)?;
    for unit in worker.capacity.keys() {
        check_map_entry("capacity", "unit", unit.len(), WORKER_TEXT_BYTES_MAX)?;
    }
    Ok(Worker {
        kind,
        name: valid_string("name", worker.name, WORKER_TEXT_BYTES_MAX)?,
        address: valid_string("address", worker.address, ADDRESS_BYTES_MAX)?,
        zone: valid_string("zone", worker.zone, WORKER_TEXT_BYTES_MAX)?,
        resource_group: valid_string("resource_group", worker.resource_group, WORKER_TEXT_BYTES_MAX)?,
        capacity: worker.capacity,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example_worker() -> v1::Worker {
        v1::Worker {
            kind: v1::WorkerKind::QueryNode.into(),
            name: "q1".to_owned(),
            address: "q1:21123".to_owned(),
            zone: "a".to_owned(),
            resource_group: "rg".to_owned(),
            capacity: [("slots".to_owned(), 4)].into(),
        }
    }

    fn open(change: impl FnOnce(&mut v1::OpenSession)) -> v1::OpenSession {
        let mut open = v1::OpenSession {
            worker: Some(example_worker()),
            ttl_ms: 9_000,
            ..Default::default()
        };
        change(&mut open);
        open
    }

    fn with_worker(change: impl FnOnce(&mut v1::Worker)) -> v1::OpenSession {
        open(|open| change(open.worker.as_mut().expect("the worker is set")))
    }

    #[test]
    fn open_request_starts_or_resumes_a_session() {
        let new = open_request(open(|_| {})).expect("well-formed");
        assert!(matches!(new, OpenRequest::New { ttl_ms: 9_000, .. }), "{new:?}");
        let resumed = open_request(open(|open| (open.session_id, open.epoch) = (4, 5)));
        assert_eq!(
            resumed,
            Ok(OpenRequest::Resume {
                session: LeaseId(4),
                epoch: Epoch(5)
            })
        );
    }

    #[test]
    fn malformed_open_request_names_the_field() {
        let cases: Vec<(&str, v1::OpenSession, &str)> = vec![
            ("no worker", open(|open| open.worker = None), "worker"),
            (
                "a session without its epoch",
                open(|open| open.session_id = 1),
                "epoch",
            ),
            (
                "an epoch without its session",
                open(|open| open.epoch = 1),
                "session_id",
            ),
            ("no kind", with_worker(|worker| worker.kind = 0), "worker.kind"),
            (
                "an unknown kind",
                with_worker(|worker| worker.kind = 5),
                "worker.kind",
            ),
            (
                "a long name",
                with_worker(|worker| worker.name = "n".repeat(256)),
                "worker.name",
            ),
            (
                "a long address",
                with_worker(|worker| worker.address = "n".repeat(261)),
                "worker.address",
            ),
            (
                "a long zone",
                with_worker(|worker| worker.zone = "n".repeat(256)),
                "worker.zone",
            ),
            (
                "a long resource group name",
                with_worker(|worker| worker.resource_group = "n".repeat(256)),
                "worker.resource_group",
            ),
            (
                "too many capacities",
                with_worker(|worker| worker.capacity = (0..65).map(|n| (n.to_string(), 1)).collect()),
                "worker.capacity",
            ),
            (
                "a long capacity unit name",
                with_worker(|worker| worker.capacity = [("u".repeat(256), 1)].into()),
                "worker.capacity",
            ),
        ];
        for (case, open, field) in cases {
            assert_eq!(
                open_request(open).map_err(|m| m.field),
                Err(field.to_owned()),
                "{case}"
            );
        }
    }
}

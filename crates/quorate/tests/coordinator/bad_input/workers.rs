//! Invalid requests and their expected errors, for the gRPC services `Workers`, `WorkerHealth` and `Sessions`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.
//! `long()` is a string of 10,000 bytes and `many` makes a list of 10,000 items.

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as RequestKind;
use quorate_api::v1::session_closed::Why;
use tonic::Code::InvalidArgument;

use super::{BAD_TOKEN, Case, Expected, Fixture, TOO_LONG, UNKNOWN, invalid_token, long, many, string};
use crate::cluster::Cluster;
use crate::sessions::{SessionStream, new_session, resume};

const NO_COLLECTION: &str = "there is no collection \"none\" in database \"default\"";
const NO_SUCH_NAME: &str = "no live worker that accepts assignments is named nobody";
const NO_WORKER: &str = "there is no worker 999999 that accepts assignments";

pub(super) fn cases(fixture: &Fixture) -> Vec<Case> {
    let groups = [
        workers(),
        health(),
        assignments(fixture),
        sessions(),
        session_streams(),
    ];
    groups.into_iter().flatten().collect()
}

fn by_id(worker_id: u64) -> Option<v1::WhichWorker> {
    Some(v1::WhichWorker {
        worker_id,
        ..Default::default()
    })
}

fn by_name(name: String) -> Option<v1::WhichWorker> {
    Some(v1::WhichWorker {
        name,
        ..Default::default()
    })
}

/// Selects the work items of a collection.
fn work_of(collection: String) -> Option<v1::WhichWork> {
    Some(v1::WhichWork {
        collection,
        ..Default::default()
    })
}

fn health() -> Vec<Case> {
    cases! {
        "an unknown collection" ListSetAsideWorkRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", "999999";
        "an unknown session" ReportProgressRequest { session_id: UNKNOWN, epoch: 1 }
            => Aborted, "SESSION_FENCED", "session 999999 with epoch 1 has ended";
        "too many assignments" ReportProgressRequest { advanced: many(v1::Work::default()) }
            => InvalidArgument, "advanced", "has 10000 entries; at most 512 are allowed";
        "an unknown collection" RetryWorkRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", "999999";
    }
}

fn workers() -> Vec<Case> {
    cases! {
        "an invalid page token" ListWorkersRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "no worker" DescribeWorkerRequest {} => InvalidArgument, "worker", "is missing";
        "a long name" DescribeWorkerRequest { worker: by_name(long()) }
            => InvalidArgument, "worker.name", TOO_LONG;
        "an unknown name" DescribeWorkerRequest { worker: by_name(string("nobody")) }
            => NotFound, "WORKER_NOT_FOUND", NO_SUCH_NAME;
        "an unknown id" DescribeWorkerRequest { worker: by_id(UNKNOWN) }
            => NotFound, "WORKER_NOT_FOUND", NO_WORKER;
        "an invalid page token" DescribeWorkerRequest { worker: by_name(string("d1")), page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "no worker" DrainRequest {} => InvalidArgument, "worker", "is missing";
        "a long name" DrainRequest { worker: by_name(long()) } => InvalidArgument, "worker.name", TOO_LONG;
        "an unknown name" DrainRequest { worker: by_name(string("nobody")) }
            => NotFound, "WORKER_NOT_FOUND", NO_SUCH_NAME;
        "an unknown id" DrainRequest { worker: by_id(UNKNOWN) } => NotFound, "WORKER_NOT_FOUND", NO_WORKER;

        "no worker" ResumeRequest {} => InvalidArgument, "worker", "is missing";
        "a long name" ResumeRequest { worker: by_name(long()) } => InvalidArgument, "worker.name", TOO_LONG;
        "an unknown name" ResumeRequest { worker: by_name(string("nobody")) }
            => NotFound, "WORKER_NOT_FOUND", NO_SUCH_NAME;
        "an unknown id" ResumeRequest { worker: by_id(UNKNOWN) } => NotFound, "WORKER_NOT_FOUND", NO_WORKER;
    }
}

fn assignments(fixture: &Fixture) -> Vec<Case> {
    let selector = |change: &dyn Fn(&mut v1::WhichWork)| {
        let mut which = work_of(string("books"));
        which.iter_mut().for_each(change);
        which
    };
    let (shard, segment, replica) = (
        selector(&|which| which.shard = Some(99)),
        selector(&|which| which.segment_id = UNKNOWN),
        selector(&|which| which.replica_id = UNKNOWN),
    );
    let both = selector(&|which| (which.segment_id, which.shard) = (fixture.growing_segment, Some(0)));
    cases! {
        "no assignment" MoveWorkRequest { to: by_name(string("d1")) } => InvalidArgument, "work", "is missing";
        "no target" MoveWorkRequest { work: work_of(string("papers")) } => InvalidArgument, "to", "is missing";
        "a long name" MoveWorkRequest { work: work_of(long()), to: by_name(string("d1")) }
            => InvalidArgument, "work.collection", TOO_LONG;
        "an unknown collection" MoveWorkRequest { work: work_of(string("none")), to: by_name(string("d1")) }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown target name" MoveWorkRequest { work: work_of(string("papers")), to: by_name(string("nobody")) }
            => NotFound, "WORKER_NOT_FOUND", NO_SUCH_NAME;
        "an unknown target id" MoveWorkRequest { work: work_of(string("papers")), to: by_id(UNKNOWN) }
            => NotFound, "WORKER_NOT_FOUND", NO_WORKER;
        "a target of the wrong kind" MoveWorkRequest { work: work_of(string("papers")), to: by_name(string("q1")) }
            => InvalidArgument, "work", "matches no assignment for a worker of this kind";

        "no assignment" ExplainRequest {} => InvalidArgument, "work", "is missing";
        "a long name" ExplainRequest { work: work_of(long()) } => InvalidArgument, "work.collection", TOO_LONG;
        "an unknown collection" ExplainRequest { work: work_of(string("none")) }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown shard" ExplainRequest { work: shard } => NotFound, "CHANNEL_NOT_FOUND", "has no shard 99";
        "an unknown segment" ExplainRequest { work: segment }
            => NotFound, "SEGMENT_NOT_FOUND", "there is no segment 999999";
        "an unknown replica" ExplainRequest { work: replica }
            => NotFound, "REPLICA_NOT_FOUND", "the collection \"books\" has no replica 999999";
        "a segment and a shard" ExplainRequest { work: both }
            => InvalidArgument, "work.shard", "cannot be combined with segment_id; give one of them";
    }
}

fn sessions() -> Vec<Case> {
    cases! {
        "an unknown kind" ListSessionsRequest { kind: 99 }
            => InvalidArgument, "kind", "has the unknown value 99; the client may be from a newer release";
        "an invalid page token" ListSessionsRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}

fn session_streams() -> Vec<Case> {
    let attach = |case, requests: Vec<RequestKind>, field, message_part| {
        let message = |kind| v1::AttachRequest { kind: Some(kind) };
        let want: Expected = (InvalidArgument, field, message_part);
        Case::new::<_, ()>(
            "AttachRequest",
            case,
            requests.into_iter().map(message).collect(),
            want,
        )
    };
    // Opens the session as a proxy, so that no assignments move to it from the fixture's workers.
    let open = |change: fn(&mut v1::OpenSession, &mut v1::Worker)| {
        let mut open = new_session("p1");
        let mut worker = open.worker.take().unwrap();
        worker.kind = v1::WorkerKind::Proxy.into();
        change(&mut open, &mut worker);
        open.worker = Some(worker);
        RequestKind::Open(open)
    };
    let valid = || open(|_, _| ());
    let report = |reports| RequestKind::Report(v1::ReportWork { number: 1, reports });
    vec![
        attach(
            "a keepalive before the session is open",
            vec![RequestKind::KeepAlive(v1::KeepAlive {})],
            "open",
            "must be the first request",
        ),
        attach(
            "no worker",
            vec![RequestKind::Open(v1::OpenSession::default())],
            "open.worker",
            "is missing",
        ),
        attach(
            "a long name",
            vec![open(|_, worker| worker.name = long())],
            "open.worker.name",
            TOO_LONG,
        ),
        attach(
            "many capacities",
            vec![open(|_, worker| {
                worker.capacity = (0..10_000).map(|unit| (unit.to_string(), 1)).collect();
            })],
            "open.worker.capacity",
            "has 10000 entries; at most 64 are allowed",
        ),
        attach(
            "no time to live",
            vec![open(|open, _| open.ttl_ms = 0)],
            "INVALID_PARAMETER",
            "ttl_ms must be from 1000 to 86400000",
        ),
        attach(
            "an epoch without a session id",
            vec![open(|open, _| open.epoch = 1)],
            "open.session_id",
            "give both or neither",
        ),
        attach(
            "a second session",
            vec![valid(), valid()],
            "open",
            "was already sent",
        ),
        attach(
            "a report from a worker that takes no assignments",
            vec![valid(), report(vec![])],
            "report",
            "was opened without `takes_work`",
        ),
        attach(
            "many reports",
            vec![
                open(|open, _| open.takes_work = Some(v1::TakeWork { revision: 0 })),
                report(many(v1::WorkReport::default())),
            ],
            "report.reports",
            "has 10000 entries; at most 512 are allowed",
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_is_resumed_only_with_its_own_epoch() {
    let cluster = Cluster::start(1).await;
    let mut stream = SessionStream::open(&cluster, 0, new_session("q1")).await;
    let opened = stream.expect_opened().await;
    let cases = [
        ("a later epoch", opened.session_id, opened.epoch + 1),
        ("an unknown session", UNKNOWN, opened.epoch),
    ];
    for (case, session_id, epoch) in cases {
        let claimed = v1::SessionOpened {
            session_id,
            epoch,
            ..opened
        };
        let mut other = SessionStream::open(&cluster, 0, resume(&claimed)).await;
        assert_eq!(other.expect_closed().await.why(), Why::Fenced, "{case}");
    }
    stream.keep_alive().await;
    cluster.stop().await;
}

//! Tests the assignment of data channels to workers.

use quorate_state::feature;
use quorate_types::Epoch;

use super::command::{WorkCommand, WorkMove, WorkReport, WorkStatus};
use super::item::{WorkItemId, WorkKind};
use super::job::{Job, JobKind};
use crate::command::{CoordinatorCommand as Command, OpenSession};
use crate::fixture::{Outcome, TestState, create, create_with, drop_collection, worker};
use crate::object_id::{CollectionId, LeaseId, WorkerId};
use crate::reply::CoordinatorReply as Reply;
use crate::session::WorkerKind;

/// Ids are allocated in order of creation, and the default database has 1.
const A: WorkerId = WorkerId(2);
const B: WorkerId = WorkerId(3);
const BOOKS: CollectionId = CollectionId(4);

fn open_session(kind: WorkerKind, name: &str) -> Command {
    let mut worker = worker(name);
    worker.kind = kind;
    Command::OpenSession(OpenSession {
        worker,
        ttl_ms: 10_000,
    })
}

fn data_node(name: &str) -> Command {
    open_session(WorkerKind::DataNode, name)
}

/// Two data nodes, with sessions 2 and 3 in epochs 1 and 2, and a collection with two shards.
fn two_nodes_and_a_collection() -> TestState {
    let mut state = TestState::at_feature_level(feature::WORK);
    let books = create_with("books", |create| create.shards = 2);
    for command in [data_node("a"), data_node("b"), books] {
        state.apply(&command).expect("accepted");
    }
    state
}

fn channel(shard: u32) -> WorkItemId {
    WorkItemId::DataChannel {
        collection: BOOKS,
        shard,
    }
}

fn assign_channel(shard: u32, from: Option<WorkerId>, to: WorkerId) -> Command {
    let work = channel(shard);
    Command::Work(WorkCommand::Assign {
        moves: vec![WorkMove { work, from, to }],
    })
}

fn send_report(session: u64, epoch: u64, shard: u32, status: WorkStatus) -> Command {
    let work = channel(shard);
    Command::Work(WorkCommand::Report {
        session: LeaseId(session),
        epoch: Epoch(epoch),
        reports: vec![WorkReport { work, status }],
    })
}

fn held(generation: u32) -> WorkStatus {
    WorkStatus::Held { generation }
}

fn expire(session: u64) -> Command {
    Command::ExpireLeases {
        ids: vec![LeaseId(session)],
    }
}

fn reclaim(worker: WorkerId) -> Command {
    Command::Work(WorkCommand::Reclaim { worker })
}

fn format_outcome(outcome: &Outcome) -> String {
    match outcome {
        Ok(Reply::Work(reply)) => format!("{reply:?}"),
        Ok(reply) => format!("{reply:?}"),
        Err(rejection) => rejection.to_string(),
    }
}

/// Formats the first shard's channel as "HOLDER then NEXT", with worker ids, or `-` for no worker.
fn channel_state(state: &TestState) -> String {
    let image = state.image();
    let Some(work_state) = image.work_state(channel(0)) else {
        return "gone".into();
    };
    let id = |id: Option<WorkerId>| id.map_or("-".into(), |id| id.to_string());
    format!("{} then {}", id(work_state.holder), id(work_state.next))
}

#[test]
fn channels_are_assigned_moved_and_reclaimed() {
    // A step has a label, a command, its reply, and the `channel_state` afterwards. In a reply, `stale`
    // lists the positions of the ignored reports.
    type Step = (&'static str, Command, &'static str, &'static str);
    let steps: Vec<Step> = vec![
        (
            "the channel is assigned to A",
            assign_channel(0, None, A),
            "Assigned { done: 1, rejected: 0 }",
            "2 then -",
        ),
        (
            "assigning it to B as well is rejected",
            assign_channel(0, None, B),
            "Assigned { done: 0, rejected: 1 }",
            "2 then -",
        ),
        (
            "A confirms the channel",
            send_report(2, 1, 0, held(0)),
            "Reported { stale: [] }",
            "2 then -",
        ),
        (
            "reported by another worker",
            send_report(3, 2, 0, held(0)),
            "Reported { stale: [0] }",
            "2 then -",
        ),
        (
            "reported under another epoch",
            send_report(2, 9, 0, held(0)),
            "session 2 with epoch 9 has ended: it expired, was closed, or was replaced; open a new one",
            "2 then -",
        ),
        (
            "the channel starts moving to B",
            assign_channel(0, Some(A), B),
            "Assigned { done: 1, rejected: 0 }",
            "2 then 3",
        ),
        (
            "a repeated move is rejected",
            assign_channel(0, Some(A), B),
            "Assigned { done: 0, rejected: 1 }",
            "2 then 3",
        ),
        (
            "the next worker reports before the release",
            send_report(3, 2, 0, held(0)),
            "Reported { stale: [0] }",
            "2 then 3",
        ),
        (
            "A releases the channel, and B takes over",
            send_report(2, 1, 0, WorkStatus::Released),
            "Reported { stale: [] }",
            "3 then -",
        ),
        (
            "a repeated release is stale",
            send_report(2, 1, 0, WorkStatus::Released),
            "Reported { stale: [0] }",
            "3 then -",
        ),
        (
            "nothing is reclaimed from a live worker",
            reclaim(B),
            "Reclaimed { done: 0, more: false }",
            "3 then -",
        ),
        (
            "the holder dies",
            expire(3),
            "LeasesExpired { count: 1 }",
            "3 then -",
        ),
        (
            "the dead worker gets no new assignment",
            assign_channel(1, None, B),
            "Assigned { done: 0, rejected: 1 }",
            "3 then -",
        ),
        (
            "reclaimed from the dead worker",
            reclaim(B),
            "Reclaimed { done: 1, more: false }",
            "- then -",
        ),
        (
            "a repeated reclaim finds nothing",
            reclaim(B),
            "Reclaimed { done: 0, more: false }",
            "- then -",
        ),
        (
            "the channel is assigned to A again",
            assign_channel(0, None, A),
            "Assigned { done: 1, rejected: 0 }",
            "2 then -",
        ),
        (
            "the collection is dropped",
            drop_collection("books"),
            "CollectionDropped { existed: true }",
            "2 then -",
        ),
        (
            "released after the drop",
            send_report(2, 1, 0, WorkStatus::Released),
            "Reported { stale: [] }",
            "gone",
        ),
    ];
    let mut state = two_nodes_and_a_collection();
    for (name, command, reply, expected_state) in steps {
        assert_eq!(format_outcome(&state.apply(&command)), reply, "{name}");
        assert_eq!(channel_state(&state), expected_state, "{name}");
    }
    let image = state.image();
    assert_eq!(image.workers().map(|worker| worker.id).collect::<Vec<_>>(), [A]);
    assert_eq!(image.unassigned_work(WorkKind::DataChannel).count(), 0);
}

#[test]
fn next_worker_may_leave_before_the_channel_is_released() {
    let mut state = two_nodes_and_a_collection();
    for command in [
        assign_channel(0, None, A),
        assign_channel(0, Some(A), B),
        expire(3),
    ] {
        state.apply(&command).expect("accepted");
    }
    assert_eq!(channel_state(&state), "2 then 3");
    assert!(
        state.image().worker(B).is_none(),
        "B had no assignments, so its row is deleted"
    );
    let released = state.apply(&send_report(2, 1, 0, WorkStatus::Released));
    assert_eq!(format_outcome(&released), "Reported { stale: [] }");
    assert_eq!(channel_state(&state), "- then -");
    state.apply(&assign_channel(0, None, A)).expect("accepted");
    assert_eq!(channel_state(&state), "2 then -");
}

#[test]
fn restarted_worker_keeps_its_assignments_and_must_confirm_them_again() {
    let mut state = two_nodes_and_a_collection();
    for command in [
        assign_channel(0, None, A),
        send_report(2, 1, 0, held(0)),
        data_node("a"),
    ] {
        state.apply(&command).expect("accepted");
    }
    let image = state.image();
    let restarted = image.worker(A).expect("the worker exists");
    let session = image
        .session(restarted.session.expect("the worker has a session"))
        .expect("the session exists");
    assert_eq!((session.work_as, session.epoch), (Some(A), Epoch(3)));
    let assignment = image.assignments(A).next().expect("A keeps its assignment");
    assert!(assignment.is_held(Epoch(1)) && !assignment.is_held(session.epoch));
    let late = state.apply(&send_report(2, 1, 0, held(0)));
    assert!(late.is_err(), "the old session is fenced");
}

#[test]
fn worker_accepts_only_its_kind_of_work_and_none_while_draining() {
    let drain = |worker, draining| Command::Work(WorkCommand::Drain { worker, draining });
    let mut state = two_nodes_and_a_collection();
    let query_node = state
        .apply(&open_session(WorkerKind::QueryNode, "q"))
        .expect("opened");
    let Reply::SessionOpened { session, .. } = query_node else {
        panic!("opens a session");
    };
    let rejected = "Assigned { done: 0, rejected: 1 }";
    let accepted = "Assigned { done: 1, rejected: 0 }";
    let cases = [
        (
            "a worker of another kind",
            assign_channel(0, None, WorkerId(session.0)),
            rejected,
        ),
        (
            "an unknown worker",
            assign_channel(0, None, WorkerId(99)),
            rejected,
        ),
        ("drain", drain(A, true), "Drained"),
        (
            "assign to a draining worker",
            assign_channel(0, None, A),
            rejected,
        ),
        ("resume", drain(A, false), "Drained"),
        ("assign after resuming", assign_channel(0, None, A), accepted),
        (
            "drain an unknown worker",
            drain(WorkerId(99), true),
            "there is no worker 99 that accepts assignments; its session may have ended",
        ),
    ];
    for (name, command, want) in cases {
        assert_eq!(format_outcome(&state.apply(&command)), want, "{name}");
    }
}

#[test]
fn an_upgrade_creates_channels_for_existing_collections_and_workers_for_existing_sessions() {
    let mut state = TestState::new();
    for command in [data_node("a"), open_session(WorkerKind::Proxy, "p")] {
        state.apply(&command).expect("accepted");
    }
    for number in 0..300 {
        state.apply(&create(&format!("c{number}"))).expect("created");
    }
    assert_eq!(state.image().unassigned_work(WorkKind::DataChannel).count(), 0);
    state.raise_feature_level(feature::WORK); // This level adds assignments.
    let jobs: Vec<Job> = state.image().jobs().collect();
    let kinds: Vec<_> = jobs.iter().map(|job| job.kind).collect();
    assert_eq!(kinds, [JobKind::BackfillChannels, JobKind::BackfillWorkers]);
    let mut steps = Vec::new();
    for job in jobs {
        loop {
            let reply = format_outcome(&state.apply(&Command::Work(WorkCommand::Step(job))));
            let is_done = reply == "Stepped { done: true }";
            steps.push(reply);
            if is_done {
                break;
            }
        }
    }
    assert_eq!(
        steps.len(),
        3,
        "2 steps for collections, 1 for sessions: {steps:?}"
    );
    let image = state.image();
    assert_eq!(image.unassigned_work(WorkKind::DataChannel).count(), 300);
    assert_eq!(image.workers().map(|worker| worker.id.0).collect::<Vec<_>>(), [2]);
    assert_eq!(image.jobs().count(), 0);
}

#[test]
fn many_assignments_are_reclaimed_in_batches() {
    let mut state = two_nodes_and_a_collection();
    let shards = 16;
    for number in 0..40 {
        let create = create_with(&format!("c{number}"), |create| create.shards = shards);
        state.apply(&create).expect("created");
    }
    let free: Vec<_> = state.image().unassigned_work(WorkKind::DataChannel).collect();
    let moves = free.iter().map(|(_, work)| WorkMove {
        work: *work,
        from: None,
        to: A,
    });
    let moves = moves.collect();
    state
        .apply(&Command::Work(WorkCommand::Assign { moves }))
        .expect("assigned");
    state.apply(&expire(2)).expect("expired");
    let replies = [(); 3].map(|()| format_outcome(&state.apply(&reclaim(A))));
    assert_eq!(
        replies,
        [
            "Reclaimed { done: 512, more: true }",
            "Reclaimed { done: 130, more: false }",
            "Reclaimed { done: 0, more: false }",
        ]
    );
    assert!(state.image().worker(A).is_none());
}

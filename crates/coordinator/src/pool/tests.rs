//! Tests of pools, tokens and strict sessions in the state machine, which is audited after each command.

mod owners;

use quorate_state::{PageRequest, feature};

use super::command::{PoolChange, RunReport};
use super::row::{ITEMS_MAX, POOLS, POOLS_MAX, TOTAL_BYTES_MAX};
use crate::fixture::{TestState, format_outcome, worker};
use crate::work::policy::POOL_WORKER_KIND;
use crate::{
    CloseSession, CollectionId, CoordinatorCommand as Command, DEADLINE_CAPACITY, OpenSession, PoolView,
    QueryReplicaId, STRICT_CAPACITY, Session, WorkCommand, WorkItemId, WorkMove, WorkReport, WorkStatus,
    WorkerKind,
};

const HELD: WorkStatus = WorkStatus::Held { generation: 0 };

fn put(key: &str, payload: &'static str, weight: u64) -> PoolChange {
    PoolChange::Put {
        key: key.into(),
        payload: payload.into(),
        weight,
    }
}

/// The pool `p` with the item `k`.
struct Test(TestState);

impl Test {
    fn new() -> Self {
        Self::at(feature::POOLS)
    }

    fn at(feature_level: u32) -> Self {
        let mut test = Self(TestState::at_feature_level(feature_level));
        test.change(put("k", "one", 1));
        test
    }

    fn change(&mut self, change: PoolChange) {
        self.0.apply(&Command::Pool(change.in_pool("p"))).unwrap();
    }

    fn pool(&self) -> PoolView {
        self.0.image().pool("p").unwrap()
    }

    fn work(&self) -> WorkItemId {
        self.pool().work_of("k").unwrap()
    }

    fn token(&self, session: &Session) -> Option<u64> {
        self.pool().token(session, self.work())
    }

    fn join(&mut self, name: &str, is_strict: bool) -> Session {
        let mut worker = worker(name);
        worker.capacity.insert(STRICT_CAPACITY.into(), is_strict.into());
        self.change(PoolChange::Join {
            worker,
            ttl_ms: 5_000,
            stopped: None,
        });
        self.pool().session_of(POOL_WORKER_KIND, name).unwrap()
    }

    fn join_with_deadline(&mut self, name: &str, stopped: Option<&Session>) -> Session {
        let mut worker = worker(name);
        worker.capacity.insert(DEADLINE_CAPACITY.into(), 1);
        self.change(PoolChange::Join {
            worker,
            ttl_ms: 5_000,
            stopped: stopped.map(|session| session.id),
        });
        self.pool().session_of(POOL_WORKER_KIND, name).unwrap()
    }

    /// Tries to move the item, and returns the target's token.
    fn assign(&mut self, from: Option<&Session>, to: &Session) -> Option<u64> {
        let moves = vec![WorkMove {
            work: self.work(),
            from: from.map(Session::worker_or_session_id),
            to: to.worker_or_session_id(),
        }];
        self.change(PoolChange::Work(WorkCommand::Assign { moves }));
        self.token(to)
    }

    fn report(&mut self, session: &Session, token: u64, status: WorkStatus) {
        let report = WorkReport {
            work: self.work(),
            status,
        };
        self.change(PoolChange::Report {
            session: session.id,
            epoch: session.epoch,
            reports: vec![RunReport { token, report }],
        });
    }

    fn reclaim(&mut self, session: &Session) {
        let worker = session.worker_or_session_id();
        self.change(PoolChange::Work(WorkCommand::Reclaim { worker }));
    }

    fn must_stop(&self, session: &Session) -> bool {
        self.pool()
            .assignment(session.worker_or_session_id(), self.work())
            .unwrap()
            .release
    }
}

#[test]
fn a_restored_session_keeps_its_items_but_gets_no_routes() {
    let mut test = Test::new();
    let old = test.join("a", false);
    let token = test.assign(None, &old).unwrap();
    test.report(&old, token, HELD);
    assert!(test.pool().ready_owner("k").is_some());
    let mut copy = test.0.image();
    copy.mark_restored();
    let pool = copy.pool("p").unwrap();
    assert_eq!(
        (pool.ready_owner("k"), pool.token(&old, test.work())),
        (None, Some(token))
    );
}

#[test]
fn only_a_new_payload_restarts_an_item_and_a_late_report_does_not_end_the_new_run() {
    let mut test = Test::new();
    let a = test.join("a", true);
    let first = test.assign(None, &a).unwrap();
    let revision = test.0.image().revision();
    test.change(put("k", "one", 1));
    assert_eq!(test.0.image().revision(), revision);
    test.change(put("k", "one", 7));
    assert_eq!((test.must_stop(&a), test.token(&a)), (false, Some(first)));
    test.change(put("k", "two", 7));
    assert!(test.must_stop(&a));
    test.report(&a, first, WorkStatus::Released);
    let second = test.assign(None, &a);
    test.report(&a, first, WorkStatus::Released);
    assert!(second > Some(first));
    assert_eq!((test.must_stop(&a), test.token(&a)), (false, second));
}

#[test]
fn an_item_that_is_deleted_and_put_again_waits_for_its_owner() {
    let mut test = Test::new();
    let (a, b) = (test.join("a", true), test.join("b", true));
    let first = test.assign(None, &b).unwrap();
    test.change(PoolChange::Delete("k".into()));
    test.change(put("k", "one", 1));
    assert_eq!((test.must_stop(&b), test.assign(None, &a)), (true, None));
    test.report(&b, first, WorkStatus::Released);
    assert!(test.assign(None, &a) > Some(first));
}

#[test]
fn a_run_is_ready_from_its_report_until_its_release_or_a_restart() {
    let mut test = Test::new();
    let (a, b) = (test.join("a", false), test.join("b", false));
    let ready = |test: &Test, session: &Session| Vec::from_iter(test.pool().ready_runs(session));
    let (work, first) = (test.work(), test.assign(None, &a).unwrap());
    assert_eq!(ready(&test, &a), []);
    test.report(&a, first, HELD);
    test.assign(Some(&a), &b);
    assert_eq!(
        (ready(&test, &a), ready(&test, &b)),
        (vec![(work, first)], vec![])
    );
    test.report(&a, first, WorkStatus::Released);
    let second = test.token(&b).unwrap();
    test.report(&b, second, HELD);
    assert_eq!(
        (ready(&test, &a), ready(&test, &b)),
        (vec![], vec![(work, second)])
    );
    let restarted = test.join("b", false);
    assert_eq!(ready(&test, &restarted), []);
    let third = test.token(&restarted).unwrap();
    test.report(&restarted, third, HELD);
    assert_eq!(ready(&test, &restarted), [(work, third)]);
}

#[test]
fn a_restarted_worker_keeps_its_item_under_a_higher_token() {
    let mut test = Test::new();
    let old = test.join("a", false);
    let first = test.assign(None, &old).unwrap();
    let new = test.join("a", false);
    assert!(test.token(&new) > Some(first));
}

#[test]
fn the_item_of_a_fenced_strict_worker_moves_only_after_the_lease_has_expired() {
    let fences: [fn(&mut Test, &Session); 3] = [
        |test, _| drop(test.join("b", true)),
        |test, _| drop(test.join("b", false)),
        |test, b| drop(test.0.apply(&Command::FenceSession(b.id))),
    ];
    for fence in fences {
        let mut test = Test::new();
        let (a, b) = (test.join("a", true), test.join("b", true));
        // An item in the middle of a move would otherwise go straight back.
        let first = test.assign(None, &a).unwrap();
        test.report(&a, first, HELD);
        test.assign(Some(&a), &b);
        test.report(&a, first, WorkStatus::Released);
        let second = test.token(&b).unwrap();
        for _ in 0..2 {
            fence(&mut test, &b);
            test.reclaim(&b);
            assert!(!test.0.image().session_is_live(b.id, b.epoch));
            assert_eq!(test.pool().work_state(test.work()).unwrap().holder, b.work_as);
            assert_eq!(
                test.pool().worker(b.worker_or_session_id()).unwrap().session,
                None
            );
        }
        test.0.apply(&Command::ExpireLeases { ids: vec![b.id] }).unwrap();
        test.reclaim(&b);
        assert!(test.token(&a) > Some(second));
    }
}

#[test]
fn a_namesake_inherits_from_a_stopped_worker_and_waits_for_the_lease_of_any_other() {
    let mut test = Test::at(feature::WORKER_DEADLINES);
    let first = test.join_with_deadline("a", None);
    test.assign(None, &first).unwrap();
    let second = test.join_with_deadline("a", Some(&first));
    let inherited = test.token(&second).unwrap();

    // The leader's evidence is about a session that was replaced before this join.
    let third = test.join_with_deadline("a", Some(&first));
    test.reclaim(&second);
    assert!(!test.0.image().session_is_live(second.id, second.epoch));
    assert_eq!(test.assign(None, &third), None);
    test.0
        .apply(&Command::ExpireLeases { ids: vec![second.id] })
        .unwrap();
    test.reclaim(&second);
    assert!(test.assign(None, &third) > Some(inherited));
}

#[test]
fn a_namesake_inherits_at_once_below_the_level_of_deadlines() {
    let mut test = Test::at(feature::WORKER_DEADLINES - 1);
    let old = test.join_with_deadline("a", None);
    let first = test.assign(None, &old).unwrap();
    let new = test.join_with_deadline("a", None);
    assert!(test.token(&new) > Some(first));
}

#[test]
fn a_pool_is_hidden_from_other_listings_and_leaves_no_rows() {
    let mut test = Test::new();
    let a = test.join("a", true);
    let token = test.assign(None, &a).unwrap();
    test.report(&a, token, WorkStatus::Failed { why: "no".into() });
    test.assign(None, &a).unwrap();
    let image = test.0.image();
    assert_eq!(crate::count_objects(&image.metadata.rows), image.object_counts);
    assert!(
        image
            .list_sessions(None, &PageRequest::default())
            .unwrap()
            .items
            .is_empty()
    );
    assert_eq!(image.workers().count(), 0);
    test.change(PoolChange::Delete("k".into()));
    let (session, epoch) = (a.id, a.epoch);
    test.0
        .apply(&Command::CloseSession(CloseSession { session, epoch }))
        .unwrap();
    test.reclaim(&a);
    let rows = |state: &TestState| state.image().metadata.rows.row_count();
    assert_eq!(rows(&test.0), rows(&TestState::at_feature_level(feature::POOLS)));
}

#[test]
fn limits_reject_only_growth() {
    for (items, bytes, want) in [
        (ITEMS_MAX, 1_000, "the pool has more than 100000"),
        (1, TOTAL_BYTES_MAX, "all pools is longer than 268435456"),
    ] {
        let mut state = Test::new().0.image();
        state.change(|txn| {
            let mut pool = POOLS.get(txn, "p").unwrap();
            (pool.items, pool.bytes) = (items as u64, bytes as u64);
            POOLS.put(txn, "p", &pool);
        });
        assert!(crate::audit_rows(&state.metadata).is_err());
        let mut apply = |key| {
            state
                .apply(&Command::Pool(put(key, "two", 1).in_pool("p")))
                .map(|(reply, _)| reply)
        };
        assert!(format_outcome(apply("new")).contains(want));
        apply("k").unwrap();
    }
    let mut state = Test::new().0.image();
    for number in 1..=POOLS_MAX {
        let outcome = state.apply(&Command::Pool(put("k", "", 1).in_pool(number.to_string())));
        assert_eq!(outcome.is_ok(), number < POOLS_MAX);
    }
}

#[test]
fn the_token_of_a_shard_leader_rises_when_it_moves_and_when_it_moves_back() {
    let mut state = TestState::at_feature_level(feature::POOLS).image();
    let work = WorkItemId::QueryChannel {
        collection: CollectionId(1),
        replica: QueryReplicaId(1),
        shard: 0,
    };
    state.change(|txn| crate::work::create_or_update(txn, work, 1, 0));
    let [older, newer] = ["older", "newer"].map(|name| {
        state
            .apply(&Command::OpenSession(OpenSession {
                worker: worker(name),
                ttl_ms: 5_000,
            }))
            .unwrap();
        state.session_of(WorkerKind::QueryNode, name).unwrap()
    });
    let assign = |from, to: &Session| WorkCommand::Assign {
        moves: vec![WorkMove {
            work,
            from,
            to: to.worker_or_session_id(),
        }],
    };
    let report = |status| WorkCommand::Report {
        session: older.id,
        epoch: older.epoch,
        reports: vec![WorkReport { work, status }],
    };
    let steps = [
        assign(None, &newer),
        assign(newer.work_as, &older),
        report(HELD),
        report(WorkStatus::Failed { why: "lost".into() }),
    ];
    let tokens = steps.map(|command| {
        state.apply(&Command::Work(command)).unwrap();
        (state.token(&older, work), state.token(&newer, work))
    });
    assert_eq!(
        tokens,
        [(None, Some(3)), (None, Some(3)), (Some(4), None), (None, Some(5))]
    );
}

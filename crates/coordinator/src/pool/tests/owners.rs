//! Tests of who owns an item, of values, and of how a deleted item is listed.

use quorate_state::{PageRequest, feature};

use super::{HELD, Test, put};
use crate::fixture::format_outcome;
use crate::pool::command::PoolChange;
use crate::pool::row::{ITEM_VALUE_BYTES_MAX, POOLS, TOTAL_BYTES_MAX};
use crate::{CoordinatorCommand as Command, Session, WorkStatus, WorkerId, WorkerUpdate};

fn set_value(key: &str, value: impl Into<Vec<u8>>) -> PoolChange {
    PoolChange::SetValue {
        key: key.into(),
        value: value.into().into(),
    }
}

fn delete() -> PoolChange {
    PoolChange::Delete("k".into())
}

/// The item is ready on the strict worker `a`. Returns its session and its token too.
fn running() -> (Test, Session, u64) {
    let mut test = Test::at(feature::OWNER_CHECKS_AND_VALUES);
    let session = test.join("a", true);
    let token = test.assign(None, &session).unwrap();
    test.report(&session, token, HELD);
    (test, session, token)
}

impl Test {
    fn owner_token(&self) -> Option<u64> {
        self.pool().owner_token(self.work())
    }

    fn listed(&self) -> Vec<String> {
        self.pool().items("", None).map(|item| item.key).collect()
    }

    /// Applies a change, and returns what the workers must be told of it.
    fn updates_of(&mut self, change: PoolChange) -> Vec<(WorkerId, WorkerUpdate)> {
        let from = self.0.image().revision().next();
        self.change(change);
        let image = self.0.image();
        let sets = Vec::from_iter(image.history(from).unwrap());
        let changes = sets.iter().flat_map(|set| &set.changes);
        changes.flat_map(|change| image.worker_updates(change)).collect()
    }
}

#[test]
fn the_holder_of_a_deleted_or_replaced_item_never_owns_it_again() {
    for changes in [vec![delete(), put("k", "one", 1)], vec![put("k", "two", 1)]] {
        let (mut test, session, old) = running();
        assert_eq!(test.owner_token(), Some(old));
        for change in changes {
            test.change(change);
            assert_eq!((test.token(&session), test.owner_token()), (Some(old), None));
        }
        test.report(&session, old, WorkStatus::Released);
        assert_eq!(test.owner_token(), None);
        let new = test.assign(None, &session);
        assert!(new > Some(old));
        assert_eq!(test.owner_token(), new);
    }
}

#[test]
fn an_owner_lasts_through_a_move_until_it_has_stopped() {
    let (mut test, session, old) = running();
    let target = test.join("b", true);
    test.assign(Some(&session), &target);
    assert!(test.must_stop(&session));
    assert_eq!(test.owner_token(), Some(old));
    test.report(&session, old, WorkStatus::Released);
    assert!(test.owner_token() > Some(old));
}

#[test]
fn a_fenced_or_restored_session_owns_nothing() {
    let (mut test, session, _) = running();
    let mut copy = test.0.image();
    copy.mark_restored();
    assert_eq!(copy.pool("p").unwrap().owner_token(test.work()), None);
    test.0.apply(&Command::FenceSession(session.id)).unwrap();
    assert_eq!(test.owner_token(), None);
}

#[test]
fn a_value_restarts_nothing_and_lasts_until_its_item_is_deleted() {
    let (mut test, session, token) = running();
    let (worker, work) = (session.worker_or_session_id(), test.work());
    assert_eq!(test.updates_of(set_value("k", "")), []);
    assert_eq!(test.updates_of(set_value("missing", "v")), []);
    assert!(!test.pool().has_had_value(work));
    for value in ["first", "", "last"] {
        let told = test.updates_of(set_value("k", value));
        assert_eq!(told, [(worker, WorkerUpdate::Value(work))]);
        assert_eq!(test.updates_of(set_value("k", value)), []);
        assert_eq!(test.pool().item_value(work), value);
        assert!(test.pool().has_had_value(work));
    }
    assert_eq!(test.pool().ready_owner("k").unwrap().1, token);

    let (mut test, ..) = running();
    test.change(set_value("k", "kept"));
    test.change(put("k", "two", 2));
    assert_eq!(test.pool().item_value(work), "kept");
}

#[test]
fn the_holder_of_a_deleted_item_is_not_told_the_values_of_its_successor() {
    let (mut test, session, _) = running();
    let (worker, work) = (session.worker_or_session_id(), test.work());
    test.change(set_value("k", "old"));
    assert_eq!(
        test.updates_of(delete()),
        [(worker, WorkerUpdate::Assignment(work))]
    );
    test.change(set_value("k", "ignored"));
    test.change(put("k", "one", 1));
    assert!(!test.pool().has_had_value(work));
    assert_eq!(test.updates_of(set_value("k", "new")), []);
    assert_eq!(test.pool().item_value(work), "new");
}

#[test]
fn a_value_is_limited_in_size_and_counts_against_all_pools() {
    let mut state = running().0.0.image();
    state.change(|txn| {
        let mut pool = POOLS.get(txn, "p").unwrap();
        pool.bytes = (TOTAL_BYTES_MAX - 10) as u64;
        POOLS.put(txn, "p", &pool);
    });
    for (bytes, want) in [
        (ITEM_VALUE_BYTES_MAX + 1, "value is longer than 1024"),
        (11, "all pools is longer than"),
        (10, "done: true"),
        (9, "done: true"),
    ] {
        let outcome = state.apply(&Command::Pool(set_value("k", vec![0_u8; bytes]).in_pool("p")));
        let outcome = format_outcome(outcome.map(|(reply, _)| reply));
        assert!(outcome.contains(want), "{outcome}");
    }
}

#[test]
fn a_deleted_item_is_listed_until_its_handler_has_ended() {
    let (mut test, session, token) = running();
    for key in ["a", "z"] {
        test.change(put(key, "", 1));
    }
    test.change(delete());
    assert!(!test.pool().has_item("k"));
    let (mut page, mut paged) = (
        PageRequest {
            rows: 1,
            token: String::new(),
        },
        Vec::new(),
    );
    for _ in 0..3 {
        let listed = test.pool().list_items_with_deleted("", &page).unwrap();
        paged.extend(listed.items.into_iter().map(|item| item.key));
        page.token = listed.next_token;
    }
    assert_eq!(paged, ["a", "k", "z"]);
    assert_eq!(page.token, "");
    test.report(&session, token, WorkStatus::Released);
    assert_eq!(test.listed(), ["a", "z"]);
}

#[test]
fn a_deleted_item_of_a_fenced_worker_is_listed_until_its_lease_has_ended() {
    let (mut test, session, _) = running();
    test.change(put("z", "", 1));
    test.change(delete());
    test.0.apply(&Command::FenceSession(session.id)).unwrap();
    test.reclaim(&session);
    assert_eq!(test.listed(), ["k", "z"]);
    let ids = vec![session.id];
    test.0.apply(&Command::ExpireLeases { ids }).unwrap();
    test.reclaim(&session);
    assert_eq!(test.listed(), ["z"]);
}

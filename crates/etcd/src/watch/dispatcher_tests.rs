//! Tests of which changes the dispatcher of watch events delivers to which streams.

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_kv::{KvOp, KvPut, KvTxn};
use quorate_machine::Command;
use quorate_state::Change;

use super::*;
use crate::testing::TestReplica;
use crate::watch::inbox::Update;

fn keys(key: &str, range_end: &str) -> WatchedKeys {
    WatchedKeys::parse(key.as_bytes(), range_end.as_bytes()).unwrap()
}

fn open_stream(dispatcher: &Arc<Dispatcher>, watched: &[(&str, &str)]) -> Subscription {
    let mut subscription = dispatcher.subscribe().expect("the stream limit is not reached");
    for (key, range_end) in watched {
        subscription.add_keys(&keys(key, range_end)).unwrap();
    }
    subscription
}

/// Drains the inbox. Returns its revisions, and the first missed revision if there is a gap.
fn drain_inbox(subscription: &Subscription) -> (Vec<u64>, Option<u64>) {
    let (mut revisions, mut missed_from) = (Vec::new(), None);
    while let Some(update) = subscription.inbox().recv().now_or_never() {
        match update {
            Update::Changes(set) => revisions.push(set.revision.0),
            Update::MissedFrom(from) => missed_from = Some(from.0),
        }
    }
    (revisions, missed_from)
}

#[tokio::test]
async fn each_stream_receives_only_matching_changes() {
    let (replica, dispatcher) = (TestReplica::new(), Dispatcher::new(Limits::default()));
    let next = dispatcher.dispatch_from(None, &replica.image()).await;
    let first = open_stream(&dispatcher, &[("a", ""), ("a", "c"), ("", "\0")]);
    let second = open_stream(&dispatcher, &[("a", ""), ("a", "")]);
    let third = open_stream(&dispatcher, &[("x", "")]);
    replica.put(&[("a", "1"), ("b", "1"), ("c", "1"), ("x", "1")]);
    let next = dispatcher.dispatch_from(Some(next), &replica.image()).await;
    assert_eq!((next, first.dispatched_revision()), (Revision(6), Revision(5)));
    assert_eq!(drain_inbox(&first), (vec![2, 3, 4, 5], None));
    assert_eq!(drain_inbox(&second), (vec![2], None));
    assert_eq!(drain_inbox(&third), (vec![5], None));
}

#[tokio::test]
async fn a_large_change_set_is_delivered_once() {
    let (replica, dispatcher) = (TestReplica::new(), Dispatcher::new(Limits::default()));
    let next = dispatcher.dispatch_from(None, &replica.image()).await;
    let everything = open_stream(&dispatcher, &[("", "\0"), ("k1", ""), ("k999", "")]);
    let last = open_stream(&dispatcher, &[("k999", "")]);
    let put = |number| {
        KvOp::Put(KvPut {
            key: Bytes::from(format!("k{number}")),
            ..KvPut::default()
        })
    };
    replica.apply_all([Command::from(KvTxn {
        success: (0..4 * CHANGES_PER_LOOKUP).map(put).collect(),
        ..KvTxn::default()
    })]);
    dispatcher.dispatch_from(Some(next), &replica.image()).await;
    assert_eq!(drain_inbox(&everything), (vec![2], None));
    assert_eq!(drain_inbox(&last), (vec![2], None));
}

#[tokio::test]
async fn a_stream_opened_before_the_dispatcher_starts_is_told_that_it_missed_changes() {
    let (replica, dispatcher) = (TestReplica::new(), Dispatcher::new(Limits::default()));
    let early = open_stream(&dispatcher, &[("a", "")]);
    replica.put(&[("a", "1")]);
    let next = dispatcher.dispatch_from(None, &replica.image()).await;
    let late = open_stream(&dispatcher, &[("a", "")]);
    replica.put(&[("a", "2")]);
    dispatcher.dispatch_from(Some(next), &replica.image()).await;
    // The early stream is told that it missed everything, so its watches read the history.
    assert_eq!(drain_inbox(&early), (vec![], Some(0)));
    assert_eq!(drain_inbox(&late), (vec![3], None));
}

#[tokio::test]
async fn a_compaction_makes_a_stream_miss_changes_only_after_a_snapshot_restore() {
    let (replica, dispatcher) = (TestReplica::new(), Dispatcher::new(Limits::default()));
    let next = dispatcher.dispatch_from(None, &replica.image()).await;
    let subscription = open_stream(&dispatcher, &[("a", "")]);
    replica.put(&[("a", "1"), ("a", "2")]);
    replica.compact(3);
    let next = dispatcher.dispatch_from(Some(next), &replica.image()).await;
    assert_eq!(drain_inbox(&subscription), (vec![2, 3], None));
    // A state that is restored from a snapshot lacks the compacted changes.
    replica.put(&[("a", "3"), ("a", "4")]);
    replica.compact(5);
    let restored = replica.via_snapshot().image();
    let next = dispatcher.dispatch_from(Some(next), &restored).await;
    assert_eq!(next, Revision(6));
    assert_eq!(drain_inbox(&subscription), (vec![], Some(4)));
}

#[tokio::test]
async fn limits_are_enforced_and_capacity_is_released() {
    let limits = Limits {
        streams: 2,
        watches: 3,
        key_bytes: 10,
    };
    let dispatcher = Dispatcher::new(limits);
    let mut first = open_stream(&dispatcher, &[("a", ""), ("a", "")]);
    let mut second = open_stream(&dispatcher, &[("a", "")]);
    assert!(dispatcher.subscribe().is_err(), "too many streams");
    assert!(second.add_keys(&keys("a", "")).is_err(), "too many watches");
    first.remove_keys(&keys("a", ""));
    let long_range = keys("12345", "12346");
    assert!(second.add_keys(&long_range).is_err(), "too many bytes");
    assert_eq!(second.add_keys(&keys("1234", "1235")), Ok(()));
    second.remove_keys(&keys("not there", ""));
    drop(second);
    let third = open_stream(&dispatcher, &[("a", ""), ("b", "")]);
    drop((first, third));
    let subscriptions = dispatcher.subscriptions();
    assert_eq!((subscriptions.watches, subscriptions.key_bytes), (0, 0));
    assert!(subscriptions.inboxes.is_empty());
    let change = Change {
        key: "a".into(),
        before: None,
        after: None,
    };
    assert!(subscriptions.index.interested(&[change]).is_empty());
}

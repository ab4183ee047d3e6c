//! Tests of which changes the hub, the dispatcher of watch events, delivers to which streams. A *gap* tells a
//! stream that it missed changes and must read them from the history.

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_kv::{KvOp, KvPut, KvTxn};
use quorate_machine::Command;
use quorate_state::Change;

use super::*;
use crate::testing::TestReplica;
use crate::watch::inbox::Update;

fn keys(key: &str, range_end: &str) -> Keys {
    Keys::parse(key.as_bytes(), range_end.as_bytes()).unwrap()
}

/// Opens a `Feed`, the hub's handle for one watch stream, with watches on these keys.
fn feed(hub: &Arc<Hub>, watched: &[(&str, &str)]) -> Feed {
    let mut feed = hub.open().expect("the stream limit is not reached");
    for (key, range_end) in watched {
        feed.subscribe(&keys(key, range_end))
            .expect("the watch limits are not reached");
    }
    feed
}

/// Drains the inbox. Returns its revisions, and the first missed revision if there is a gap.
fn drain_inbox(feed: &Feed) -> (Vec<u64>, Option<u64>) {
    let (mut revisions, mut gap_from) = (Vec::new(), None);
    while let Some(update) = feed.inbox().recv().now_or_never() {
        match update {
            Update::Set(set) => revisions.push(set.revision.0),
            Update::Gap(from) => gap_from = Some(from.0),
        }
    }
    (revisions, gap_from)
}

#[tokio::test]
async fn each_stream_receives_only_matching_changes() {
    let (replica, hub) = (TestReplica::new(), Hub::new(Limits::default()));
    let next = hub.distribute_from(None, &replica.image()).await;
    let first = feed(&hub, &[("a", ""), ("a", "c"), ("", "\0")]);
    let second = feed(&hub, &[("a", ""), ("a", "")]);
    let third = feed(&hub, &[("x", "")]);
    replica.put(&[("a", "1"), ("b", "1"), ("c", "1"), ("x", "1")]);
    let next = hub.distribute_from(Some(next), &replica.image()).await;
    assert_eq!((next, first.distributed()), (Revision(6), Revision(5)));
    assert_eq!(drain_inbox(&first), (vec![2, 3, 4, 5], None));
    assert_eq!(drain_inbox(&second), (vec![2], None));
    assert_eq!(drain_inbox(&third), (vec![5], None));
}

#[tokio::test]
async fn a_large_change_set_is_delivered_once() {
    let (replica, hub) = (TestReplica::new(), Hub::new(Limits::default()));
    let next = hub.distribute_from(None, &replica.image()).await;
    let everything = feed(&hub, &[("", "\0"), ("k1", ""), ("k999", "")]);
    let last = feed(&hub, &[("k999", "")]);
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
    hub.distribute_from(Some(next), &replica.image()).await;
    assert_eq!(drain_inbox(&everything), (vec![2], None));
    assert_eq!(drain_inbox(&last), (vec![2], None));
}

#[tokio::test]
async fn a_stream_opened_before_the_hub_starts_is_told_that_it_missed_changes() {
    let (replica, hub) = (TestReplica::new(), Hub::new(Limits::default()));
    let early = feed(&hub, &[("a", "")]);
    replica.put(&[("a", "1")]);
    let next = hub.distribute_from(None, &replica.image()).await;
    let late = feed(&hub, &[("a", "")]);
    replica.put(&[("a", "2")]);
    hub.distribute_from(Some(next), &replica.image()).await;
    // The early stream gets only a gap from revision 0, so its watches read everything from the
    // history.
    assert_eq!(drain_inbox(&early), (vec![], Some(0)));
    assert_eq!(drain_inbox(&late), (vec![3], None));
}

#[tokio::test]
async fn a_compaction_causes_a_gap_only_after_a_snapshot_restore() {
    let (replica, hub) = (TestReplica::new(), Hub::new(Limits::default()));
    let next = hub.distribute_from(None, &replica.image()).await;
    let feed = feed(&hub, &[("a", "")]);
    replica.put(&[("a", "1"), ("a", "2")]);
    replica.compact(3);
    let next = hub.distribute_from(Some(next), &replica.image()).await;
    assert_eq!(drain_inbox(&feed), (vec![2, 3], None));
    // A state that is restored from a snapshot lacks the compacted changes.
    replica.put(&[("a", "3"), ("a", "4")]);
    replica.compact(5);
    let next = hub.distribute_from(Some(next), &replica.restored().image()).await;
    assert_eq!((next, drain_inbox(&feed)), (Revision(6), (vec![], Some(4))));
}

#[tokio::test]
async fn limits_are_enforced_and_capacity_is_released() {
    let limits = Limits {
        streams: 2,
        watches: 3,
        key_bytes: 10,
    };
    let hub = Hub::new(limits);
    let mut first = feed(&hub, &[("a", ""), ("a", "")]);
    let mut second = feed(&hub, &[("a", "")]);
    assert_eq!(hub.open().map(|_| ()), Err(LimitReached), "too many streams");
    assert_eq!(
        second.subscribe(&keys("a", "")),
        Err(LimitReached),
        "too many watches"
    );
    first.unsubscribe(&keys("a", ""));
    assert_eq!(
        second.subscribe(&keys("12345", "12346")),
        Err(LimitReached),
        "too many bytes"
    );
    assert_eq!(second.subscribe(&keys("1234", "1235")), Ok(()));
    second.unsubscribe(&keys("not there", ""));
    drop(second);
    let third = feed(&hub, &[("a", ""), ("b", "")]);
    drop((first, third));
    let subscriptions = hub.subscriptions();
    assert_eq!(
        (
            subscriptions.watches,
            subscriptions.key_bytes,
            subscriptions.inboxes.len()
        ),
        (0, 0, 0)
    );
    let change = Change {
        key: Bytes::from_static(b"a"),
        before: None,
        after: None,
    };
    assert!(subscriptions.index.interested(&[change]).is_empty());
}

//! Tests of building responses from change sets.

use bytes::Bytes;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_state::{Change, Row};
use quorate_types::{ClusterId, NodeId, Term};

use super::*;
use crate::watch::events::EventFilter;
use crate::watch::testing::watch;
use crate::watch::watches::Watch;

const FIELDS: HeaderFields = HeaderFields {
    cluster: ClusterId(9),
    node: NodeId(2),
    term: Term(4),
};

/// Each tuple is a watch's id, key, `fragment` flag and filters.
fn watches(list: &[(WatchId, &str, bool, &[i32])]) -> Watches {
    let mut watches = Watches::default();
    for (id, key, fragment, filters) in list {
        let watch = Watch {
            filter: EventFilter::new(filters, false),
            fragment: *fragment,
            progress_notify: true,
            ..watch(key, "", 1)
        };
        watches.add(*id, watch, false);
    }
    watches
}

/// A change set that puts these keys, each with a value of size `bytes`.
fn puts(revision: u64, keys: &[&'static str], bytes: usize) -> Arc<ChangeSet> {
    let row = Arc::new(Row {
        value: Bytes::from(vec![0; bytes]),
        create_revision: Revision(revision),
        mod_revision: Revision(revision),
        version: 1,
        lease: 0,
    });
    let change = |key: &&'static str| Change {
        key: key.into(),
        before: None,
        after: Some(Arc::clone(&row)),
    };
    Arc::new(ChangeSet {
        revision: Revision(revision),
        changes: keys.iter().map(change).collect(),
    })
}

/// Drains the queue. Returns each response's watch id, header revision and number of events.
fn drain(outgoing: &mut ResponseQueue, watches: &mut Watches) -> Vec<(WatchId, i64, usize)> {
    let mut responses = Vec::new();
    while let Some(response) = outgoing.next(watches) {
        let header = response.header.unwrap();
        responses.push((response.watch_id, header.revision, response.events.len()));
    }
    assert!(outgoing.is_empty());
    responses
}

#[test]
fn a_live_change_is_sent_to_each_watch_that_does_not_filter_it_out() {
    let noput: &[i32] = &[FilterType::Noput as i32];
    let mut watches = watches(&[(1, "a", false, &[]), (2, "a", false, noput), (3, "b", false, &[])]);
    let mut outgoing = ResponseQueue::default();
    let ids = vec![1, 2, 3, 99].into_iter();
    outgoing.push_events(FIELDS, Batch::Live(puts(7, &["a", "a", "b"], 1), ids));
    assert_eq!(drain(&mut outgoing, &mut watches), [(1, 7, 2), (3, 7, 1)]);
    let idle = [1, 2, 3].map(|id| watches.get(id).map(|watch| watch.is_idle));
    assert_eq!(idle, [Some(false), Some(true), Some(false)]);
}

#[test]
fn history_is_sent_in_whole_revisions_and_bounded_responses() {
    let many = WATCH_RESPONSE_REVISIONS as u64;
    let half = WATCH_RESPONSE_BYTES / 2;
    let cases: Vec<(&str, Vec<Arc<ChangeSet>>, Vec<(WatchId, i64, usize)>)> = vec![
        (
            "a few revisions share a response whose header has the last revision read",
            vec![puts(3, &["a"], 1), puts(5, &["a", "a"], 1)],
            vec![(1, 9_999, 3)],
        ),
        (
            "a response ends at the revision limit",
            (2..many + 5).map(|revision| puts(revision, &["a"], 1)).collect(),
            vec![(1, WATCH_RESPONSE_REVISIONS as i64 + 1, 1_000), (1, 9_999, 3)],
        ),
        (
            "a response ends at the byte limit",
            (2..7).map(|revision| puts(revision, &["a"], half)).collect(),
            vec![(1, 3, 2), (1, 5, 2), (1, 9_999, 1)],
        ),
        (
            "a large revision stays whole",
            vec![puts(2, &["a", "a", "a", "a", "a"], half), puts(3, &["a"], 1)],
            vec![(1, 2, 5), (1, 9_999, 1)],
        ),
        (
            "no matching events",
            vec![puts(2, &["b"], 1), puts(3, &["b"], 1)],
            vec![],
        ),
    ];
    for (case, sets, want) in cases {
        let mut watches = watches(&[(1, "a", false, &[])]);
        let mut outgoing = ResponseQueue::default();
        outgoing.push_events(FIELDS, Batch::History(1, sets.into_iter(), Revision(9_999)));
        assert_eq!(drain(&mut outgoing, &mut watches), want, "{case}");
    }
}

#[test]
fn fragments_are_not_interleaved_with_other_responses() {
    let mut watches = watches(&[(1, "a", true, &[]), (2, "a", false, &[])]);
    let mut outgoing = ResponseQueue::default();
    let large = puts(4, &["a", "a", "a"], 1 << 20);
    outgoing.push_events(FIELDS, Batch::Live(large, vec![1, 2].into_iter()));
    let first = outgoing.next(&mut watches).unwrap();
    assert_eq!((first.watch_id, first.events.len(), first.fragment), (1, 1, true));
    assert_eq!(
        drain(&mut outgoing, &mut watches),
        [(1, 4, 1), (1, 4, 1), (2, 4, 3)]
    );
}

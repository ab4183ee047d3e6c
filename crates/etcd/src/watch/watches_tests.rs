//! Tests of which watches receive a change set. A synced watch receives live changes; an unsynced one reads
//! the history. `watch` takes a key, a range end and a start revision; `add` takes `true` for an unsynced
//! watch.

use quorate_state::Change;

use super::*;
use crate::watch::testing::watch;

fn set(revision: u64, keys: &[&'static str]) -> ChangeSet {
    let change = |key: &&'static str| Change {
        key: key.into(),
        before: None,
        after: None,
    };
    ChangeSet {
        revision: Revision(revision),
        changes: keys.iter().map(change).collect(),
    }
}

fn synced_ids(watches: &mut Watches, revision: u64, keys: &[&'static str]) -> Vec<WatchId> {
    let mut ids = watches.advance_synced(&set(revision, keys));
    ids.sort_unstable();
    ids
}

fn unsynced_ids(watches: &Watches, revision: u64, keys: &[&'static str]) -> Vec<WatchId> {
    let mut ids: Vec<_> = watches.unsynced_matches(&set(revision, keys)).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn ids_are_chosen_as_etcd_chooses_them() {
    let mut watches = Watches::default();
    // The requested id (0 lets the server choose), and the assigned id or `None` for a duplicate.
    let cases = [
        (0, Some(0)),
        (2, Some(2)),
        (0, Some(1)),
        (2, None),
        (0, Some(3)),
        (-1, Some(-1)),
        (-1, None),
        (7, Some(7)),
        (0, Some(4)),
        (3, None),
    ];
    for (requested, want) in cases {
        let is_free = requested == 0 || !watches.has(requested);
        let id = is_free.then(|| watches.choose_id(requested));
        assert_eq!(id, want, "{requested}");
        if let Some(id) = id {
            watches.add(id, watch("a", "", 2), false);
        }
    }
    // A client may reuse a released id, but the server does not assign it.
    assert!(watches.remove(2).is_some());
    assert_eq!((watches.has(2), watches.choose_id(0)), (false, 5));
    // An ended watch keeps its id until it is cancelled.
    assert!(watches.end(7).is_some());
    assert!(watches.has(7) && watches.get(7).is_none());
    assert!(matches!(watches.remove(7), Some(None)));
    assert!(!watches.has(7) && watches.remove(7).is_none());
}

#[test]
fn a_watch_gets_no_revision_twice_and_none_before_its_start() {
    let mut watches = Watches::default();
    watches.add(1, watch("a", "", 5), false);
    watches.add(2, watch("a", "c", 7), false);
    watches.add(3, watch("b", "", 2), true);
    let cases: [(u64, &[&str], &[WatchId]); 7] = [
        (4, &["a"], &[]),
        (5, &["a", "b", "x"], &[1]),
        (5, &["a"], &[]),
        (6, &["a"], &[1]),
        (7, &["a", "b"], &[1, 2]),
        (8, &["b"], &[2]),
        (9, &["x"], &[]),
    ];
    for (revision, keys, want) in cases {
        assert_eq!(synced_ids(&mut watches, revision, keys), want, "{revision}");
    }
    assert_eq!(unsynced_ids(&watches, 1, &["b"]), [0; 0]);
    assert_eq!(unsynced_ids(&watches, 2, &["a", "b"]), [3]);
    assert_eq!(watches.oldest_unsynced(), Some((3, Revision(2))));
}

#[test]
fn an_unsynced_watch_catches_up_without_a_gap_or_a_duplicate() {
    let mut watches = Watches::default();
    watches.add(1, watch("a", "", 2), true);
    watches.add(2, watch("a", "", 4), true);
    watches.add(3, watch("a", "", 9), false);
    // Read a page of the history, up to revision 5.
    assert_eq!(unsynced_ids(&watches, 3, &["a"]), [1]);
    assert_eq!(unsynced_ids(&watches, 5, &["a"]), [1, 2]);
    watches.advance_unsynced(Revision(5), false);
    assert_eq!(
        synced_ids(&mut watches, 6, &["a"]),
        [0; 0],
        "watches are unsynced"
    );
    assert_eq!(unsynced_ids(&watches, 5, &["a"]), [0; 0], "already delivered");
    // Read the last page, up to revision 8.
    watches.advance_unsynced(Revision(8), true);
    assert!(!watches.has_unsynced());
    assert_eq!(synced_ids(&mut watches, 8, &["a"]), [0; 0], "already delivered");
    assert_eq!(synced_ids(&mut watches, 9, &["a"]), [1, 2, 3]);
}

#[test]
fn after_missed_changes_synced_watches_resume_from_the_first_missed_revision() {
    let mut watches = Watches::default();
    watches.add(1, watch("a", "", 2), false);
    watches.add(2, watch("b", "", 20), false);
    watches.add(3, watch("a", "", 3), true);
    assert_eq!(synced_ids(&mut watches, 7, &["a"]), [1]);
    watches.mark_unsynced(Revision(10));
    let next = |watches: &Watches, id| watches.get(id).map(|watch| watch.next_revision.0);
    assert_eq!(
        [1, 2, 3].map(|id| next(&watches, id)),
        [Some(10), Some(20), Some(3)],
        "an unsynced watch keeps its position"
    );
    assert_eq!(watches.oldest_unsynced(), Some((3, Revision(3))));
    let ended: Vec<_> = watches
        .end_compacted(Revision(5))
        .into_iter()
        .map(|(id, _)| id)
        .collect();
    assert_eq!(
        (ended, watches.oldest_unsynced()),
        (vec![3], Some((1, Revision(10))))
    );
    watches.advance_unsynced(Revision(12), true);
    assert_eq!([1, 2].map(|id| next(&watches, id)), [Some(13), Some(20)]);
}

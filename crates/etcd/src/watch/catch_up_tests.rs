//! Tests of how watches that are behind (unsynced) read the history in pages.

use quorate_kv::KvCommand;
use quorate_machine::Command;

use super::*;
use crate::testing::{TestReplica, delete_command, put_command};
use crate::watch::testing::watch;

/// Each tuple is a watch's id, key, range end and next revision.
fn unsynced(list: &[(WatchId, &str, &str, u64)]) -> Watches {
    let mut watches = Watches::default();
    for (id, key, range_end, next) in list {
        watches.add(*id, watch(key, range_end, *next), true);
    }
    watches
}

/// For each watch, the revisions of the change sets that the page has for it.
fn revisions_by_watch(page: &Page) -> Vec<(WatchId, Vec<u64>)> {
    let revisions = |sets: &Vec<Arc<ChangeSet>>| sets.iter().map(|set| set.revision.0).collect();
    let found = page.matches.iter();
    found.map(|(id, sets)| (*id, revisions(sets))).collect()
}

/// Revisions 2 to 7: put a, put b, put a, delete a, put b, put a.
fn replica_with_history() -> TestReplica {
    let replica = TestReplica::new();
    replica.put(&[("a", "1"), ("b", "1"), ("a", "2")]);
    replica.apply_all([
        delete_command("a", ""),
        put_command("b", "2"),
        put_command("a", "3"),
    ]);
    replica
}

#[test]
fn all_unsynced_watches_share_one_page() {
    let replica = replica_with_history();
    let mut watches = unsynced(&[
        (1, "a", "", 2),
        (2, "a", "", 4),
        (3, "b", "", 4),
        (4, "", "\0", 6),
        (5, "x", "", 2),
        (6, "a", "", 9),
    ]);
    let page = read(&mut watches, &replica.image());
    assert_eq!(
        revisions_by_watch(&page),
        [
            (1, vec![2, 4, 5, 7]),
            (2, vec![4, 5, 7]),
            (3, vec![6]),
            (4, vec![6, 7])
        ]
    );
    assert_eq!((page.scanned_up_to, page.ended.len()), (Revision(7), 0));
    assert!(!watches.has_unsynced());
    let next = |id| watches.get(id).map(|watch| watch.next_revision.0);
    assert_eq!([1, 5, 6].map(next), [Some(8), Some(8), Some(9)]);
}

#[test]
fn a_page_is_bounded_and_the_next_one_continues() {
    let replica = TestReplica::new();
    let last = 1 + 2 * PAGE_SETS as u64 + 10;
    replica.apply_all((2..=last).map(|_| put_command("a", "v")));
    // One watch reads everything and one starts half-way. The extra watches make pages reach the match limit.
    for (extra_watches, pages) in [(0, 3), (8, 5)] {
        let mut watches = unsynced(&[(1, "a", "", 2), (2, "a", "", PAGE_SETS as u64)]);
        for id in 0..extra_watches {
            watches.add(10 + id, watch("a", "", 2), true);
        }
        let (mut first, mut second, mut count) = (Vec::new(), Vec::new(), 0);
        while watches.has_unsynced() {
            let page = read(&mut watches, &replica.image());
            let matches: usize = page.matches.values().map(Vec::len).sum();
            assert!(matches < PAGE_MATCHES + watches.len());
            for (id, revisions) in revisions_by_watch(&page) {
                match id {
                    1 => first.extend(revisions),
                    2 => second.extend(revisions),
                    _ => {}
                }
            }
            count += 1;
        }
        assert_eq!(count, pages, "{extra_watches}");
        assert_eq!(first, (2..=last).collect::<Vec<_>>());
        assert_eq!(second, (PAGE_SETS as u64..=last).collect::<Vec<_>>());
    }
}

#[test]
fn a_watch_below_the_retained_history_ends() {
    let replica = replica_with_history();
    replica.compact(5);
    let replica = replica.via_snapshot(); // A snapshot restore drops the compacted changes.
    let mut watches = unsynced(&[(1, "b", "", 4), (2, "b", "", 6), (3, "x", "", 2)]);
    let page = read(&mut watches, &replica.image());
    let mut ended: Vec<_> = page.ended.iter().map(|(id, _)| *id).collect();
    ended.sort_unstable();
    assert_eq!((ended, page.compact_revision), (vec![1, 3], Revision(5)));
    assert_eq!(revisions_by_watch(&page), [(2, vec![6])]);
}

#[test]
fn recently_compacted_revisions_can_still_be_read() {
    let replica = replica_with_history();
    replica.apply_all([
        put_command("a", "4"),
        delete_command("a", ""),
        Command::Kv(KvCommand::Compact { revision: 9 }),
    ]);
    let mut watches = unsynced(&[(1, "a", "", 7), (2, "a", "", 9)]);
    let page = read(&mut watches, &replica.image());
    assert_eq!(revisions_by_watch(&page), [(1, vec![7, 8, 9]), (2, vec![9])]);
}

#[test]
fn a_watch_at_the_compacted_revision_gets_the_same_changes_after_a_snapshot() {
    for compacted in 2..=7 {
        let replica = replica_with_history();
        let watches = || unsynced(&[(1, "", "\0", compacted)]);
        let pages = |replica: &TestReplica| read(&mut watches(), &replica.image()).matches;
        let want = pages(&replica);
        assert_eq!(want[&1][0].revision, Revision(compacted));
        replica.compact(compacted);
        assert_eq!(pages(&replica.via_snapshot().via_snapshot()), want, "{compacted}");
    }
}

#[test]
fn a_watch_at_a_compacted_revision_whose_changes_are_unknown_is_cancelled() {
    let replica = TestReplica::new();
    // A snapshot normally keeps the changes of the compacted revision, but this deletion is too large.
    let value = "v".repeat(1 << 20);
    replica.apply_all(["a", "b", "c", "d", "e"].map(|key| put_command(key, &value)));
    replica.apply_all([delete_command("a", "z"), put_command("a", "again")]);
    replica.compact(7);
    let mut watches = unsynced(&[(1, "a", "z", 7), (2, "a", "z", 8)]);
    let page = read(&mut watches, &replica.via_snapshot().image());
    let ended: Vec<_> = page.ended.iter().map(|(id, _)| *id).collect();
    assert_eq!((ended, page.compact_revision), (vec![1], Revision(8)));
    assert_eq!(revisions_by_watch(&page), [(2, vec![8])]);
}

#[test]
fn after_a_revision_bump_a_watch_at_the_new_revision_waits_and_an_older_watch_ends() {
    let image = replica_with_history().image().with_bumped_revisions(100).unwrap();
    let records = image.snapshot_records().map(Ok::<_, std::convert::Infallible>);
    let restored = quorate_machine::Machine::restore(records).unwrap();
    let mut watches = unsynced(&[(1, "a", "", 106), (2, "a", "", 107)]);
    let page = read(&mut watches, &restored.image());
    let ended: Vec<_> = page.ended.iter().map(|(id, _)| *id).collect();
    assert_eq!((ended, page.compact_revision), (vec![1], Revision(107)));
    assert!(page.matches.is_empty() && !watches.has_unsynced());
}

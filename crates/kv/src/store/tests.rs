//! Tests of reads at old revisions, compaction and restoring.

use bytes::Bytes;

use super::*;
use crate::read::cost::KvCost;
use crate::txn::{KvRange, KvSortOrder};

fn put(store: &mut KvStore, key: &'static str, value: &'static str) {
    let written = RowWrite {
        value: Bytes::from(value),
        lease: 0,
    };
    store.put(key.as_bytes(), written);
    store.commit();
}

fn delete(store: &mut KvStore, key: &'static str) {
    store.delete(key.as_bytes());
    store.commit();
}

/// Formats all keys at `revision` as `key=value@version`.
fn read_at(store: &KvStore, revision: u64) -> String {
    let range = KvRange {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        revision,
        ..KvRange::default()
    };
    match store.range(&range) {
        Ok(ranged) => {
            let rows = ranged.rows.iter();
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let formatted =
                rows.map(|row| format!("{}={}@{}", text(&row.key), text(&row.row.value), row.row.version));
            formatted.collect::<Vec<_>>().join(" ")
        }
        Err(rejection) => rejection.to_string(),
    }
}

/// Revisions 2 to 7: a=1, b=1, a=2, a deleted, b=2, a=3.
fn sample_store() -> KvStore {
    let mut store = KvStore::default();
    put(&mut store, "a", "1");
    put(&mut store, "b", "1");
    put(&mut store, "a", "2");
    delete(&mut store, "a");
    put(&mut store, "b", "2");
    put(&mut store, "a", "3");
    store
}

#[test]
fn every_revision_can_be_read() {
    let store = sample_store();
    assert_eq!(store.revision(), Revision(7));
    let want = [
        (1, ""),
        (2, "a=1@1"),
        (3, "a=1@1 b=1@1"),
        (4, "a=2@2 b=1@1"),
        (5, "b=1@1"),
        (6, "b=2@2"),
        (7, "a=3@1 b=2@2"),
        (0, "a=3@1 b=2@2"),
    ];
    for (revision, want) in want {
        assert_eq!(read_at(&store, revision), want, "at {revision}");
    }
    assert!(matches!(
        store.check_revision(8),
        Err(KvRejection::FutureRevision { revision: 8 })
    ));
}

#[test]
fn compaction_keeps_its_revision_and_newer_ones() {
    for compacted in 1..=7 {
        let (uncompacted, mut store) = (sample_store(), sample_store());
        assert!(store.compact(compacted).is_ok());
        for revision in compacted..=7 {
            assert_eq!(
                read_at(&store, revision),
                read_at(&uncompacted, revision),
                "{compacted}: {revision}"
            );
        }
        for revision in 1..compacted {
            assert_eq!(
                store.check_revision(revision),
                Err(KvRejection::Compacted { floor: compacted }),
                "{compacted}: {revision}"
            );
        }
        assert_eq!(
            store.compact(compacted),
            Err(KvRejection::Compacted { floor: compacted })
        );
        assert_eq!(store.compact(8), Err(KvRejection::FutureRevision { revision: 8 }));
        // The history starts right after the compacted revision.
        assert_eq!(store.rows().history().floor(), Revision(compacted + 1));
    }
    let mut store = sample_store();
    assert!(store.compact(7).is_ok());
    store.free_compacted(usize::MAX);
    assert_eq!(store.version_count(), 2);
    delete(&mut store, "a");
    delete(&mut store, "b");
    assert!(store.compact(9).is_ok());
    store.free_compacted(usize::MAX);
    assert_eq!(
        (store.version_count(), store.bytes(), read_at(&store, 9)),
        (0, 0, String::new())
    );
}

#[test]
fn a_key_may_change_twice_in_one_revision() {
    let written = |value: &'static str| RowWrite {
        value: Bytes::from(value),
        lease: 0,
    };
    let mut store = sample_store();
    // Revision 8: deleted and put again; 9: put and deleted.
    store.delete(b"a");
    store.put(b"a", written("4"));
    store.commit();
    store.put(b"b", written("5"));
    store.delete(b"b");
    store.commit();
    // 10: put twice.
    store.put(b"c", written("6"));
    store.put(b"c", written("7"));
    store.commit();
    let want = [
        (7, "a=3@1 b=2@2"),
        (8, "a=4@1 b=2@2"),
        (9, "a=4@1"),
        (10, "a=4@1 c=7@2"),
    ];
    for (revision, want) in want {
        assert_eq!(read_at(&store, revision), want, "at {revision}");
    }
    let restored = restored(&store);
    assert_eq!(restored.old_versions, store.old_versions);
    for revision in [8, 9, 10] {
        let mut store = store.clone();
        assert!(store.compact(revision).is_ok());
        assert_eq!(
            read_at(&store, revision),
            read_at(&restored, revision),
            "compacted at {revision}"
        );
        assert_eq!(read_at(&store, 10), "a=4@1 c=7@2");
        store.free_compacted(usize::MAX);
        assert_eq!(read_at(&store, 10), "a=4@1 c=7@2", "freed up to {revision}");
    }
    assert!(store.compact(10).is_ok());
    store.free_compacted(usize::MAX);
    assert_eq!(store.version_count(), 2);
}

/// A copy of the store, as a snapshot would restore it.
fn restored(store: &KvStore) -> KvStore {
    let history = store.rows.history();
    let history = History::restored(history.floor(), history.all());
    let rows = store.rows.between((Bound::Unbounded, Bound::Unbounded));
    let rows = rows.map(|(key, row)| (key.clone(), Arc::clone(row))).collect();
    let leases = (store.leases().revision(), store.leases().rows().clone());
    let auth = (store.auth_rows().revision(), store.auth_rows().rows().clone());
    let restored = KvStore::from_parts(store.revision(), rows, history, leases, auth);
    restored.expect("rows that can be read")
}

#[test]
fn a_restored_keyspace_reads_the_same() {
    for compacted in 0..=7 {
        let mut store = sample_store();
        if compacted > 0 {
            assert!(store.compact(compacted).is_ok());
        }
        let restored = restored(&store);
        store.free_compacted(usize::MAX);
        assert_eq!(
            restored.old_versions, store.old_versions,
            "compacted at {compacted}"
        );
        assert_eq!(restored.rows.digest(), store.rows.digest());
        assert_eq!(restored.compacted(), store.compacted());
    }
}

#[test]
fn a_long_history_is_compacted_at_once_and_freed_in_steps() {
    let mut store = KvStore::default();
    for revision in 2..600_u64 {
        // Large revisions need several calls of `free_compacted`, and delete and recreate some keys.
        for number in 0..if revision % 97 == 0 { 1_500 } else { 7 } {
            let key = Bytes::from(format!("{}", (revision * 31 + number * number) % 400));
            let value = Bytes::from(vec![b'v'; (number % 5) as usize]);
            store.write(&key, (number % 3 != 1).then_some(RowWrite { value, lease: 0 }));
        }
        store.commit();
    }
    for revision in [3, 96, 97, 98, 350, 351, 599] {
        let (versions, want) = (store.version_count(), read_at(&store, revision));
        assert!(store.compact(revision).is_ok());
        assert_eq!(
            store.version_count(),
            versions,
            "the compaction itself frees nothing"
        );
        let counts = |store: &KvStore| {
            (
                store.bytes(),
                store.rows.history().changes(),
                store.rows.history().bytes(),
            )
        };
        assert_eq!(counts(&store), counts(&restored(&store)), "at {revision}");
        for _ in 0..3 {
            let before = store.version_count();
            store.free_compacted(100);
            assert!(before - store.version_count() <= 200);
            assert_eq!(read_at(&store, revision), want, "at {revision}");
        }
    }
    assert!(store.has_compacted());
    store.free_compacted(usize::MAX);
    assert!(!store.has_compacted());
    assert_eq!(store.old_versions, restored(&store).old_versions);
}

#[test]
fn deleting_a_range_equals_deleting_each_key() {
    let (mut by_range, mut by_key) = (KvStore::default(), KvStore::default());
    for step in 0..600_u64 {
        let [first, length, action, ..] = step.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        let keys = first % 100..first % 100 + length % 150;
        let written = (action % 2 == 0).then(|| RowWrite {
            value: Bytes::from(step.to_string()),
            lease: 0,
        });
        if written.is_none() {
            by_range.delete_range(&[keys.start + 1], &[keys.end + 1]);
        }
        for key in keys {
            by_key.write(&[key + 1], written.clone());
            if written.is_some() {
                by_range.write(&[key + 1], written.clone());
            }
        }
        // A transaction can delete twice, or delete what it has put.
        if step % 3 == 2 {
            assert_eq!(by_range.commit(), by_key.commit());
            assert_eq!(by_range.rows.recomputed_digest(), by_key.rows.digest());
            assert_eq!(
                (by_range.rows.digest(), by_range.bytes()),
                (by_key.rows.digest(), by_key.bytes())
            );
        }
    }
    let last = by_key.revision().0;
    for compacted in [1, last / 2, last] {
        for store in [&mut by_range, &mut by_key] {
            assert!(store.compact(compacted).is_ok());
            store.free_compacted(1_001);
        }
        assert_eq!(by_range.old_versions, by_key.old_versions);
        for revision in (compacted..=last).map(Revision) {
            for (key, end) in [(&[0][..], &[0][..]), (&[50], &[]), (&[40], &[90])] {
                assert!(
                    by_range
                        .rows_at(key, end, revision)
                        .eq(by_key.rows_at(key, end, revision))
                );
            }
        }
        for (id, _) in by_key.old_versions.iter_from(Bound::Unbounded).step_by(37) {
            let [ours, theirs] = [&by_range, &by_key]
                .map(|store| store.old_versions.iter_from(Bound::Excluded(id.clone())).next());
            assert_eq!(ours, theirs);
        }
    }
    by_range.free_compacted(usize::MAX);
    assert_eq!(by_range.version_count(), by_range.rows.row_count());
}

#[test]
fn an_old_revision_reads_as_it_did_when_it_was_current() {
    let mut store = KvStore::default();
    let mut seen = Vec::new();
    for step in 0..400_u64 {
        // Some transactions write a key several times, and some keys stay deleted for a while.
        for number in 0..=step % 4 {
            let mixed = (step * 4 + number).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
            let value = Bytes::from(step.to_string());
            let written = (mixed % 5 < 3).then_some(RowWrite { value, lease: 0 });
            store.write(&[b'a' + (mixed % 13) as u8], written);
        }
        store.commit();
        seen.push((store.revision().0, read_at(&store, 0)));
    }
    for compacted in [1, 100, 250] {
        assert!(store.compact(compacted).is_ok());
        store.free_compacted(70);
        let restored = restored(&store);
        for (revision, want) in seen.iter().filter(|(revision, _)| *revision >= compacted) {
            assert_eq!(read_at(&store, *revision), *want, "at {revision}");
            assert_eq!(read_at(&restored, *revision), *want, "restored, at {revision}");
        }
    }
}

#[test]
fn the_cost_of_a_range_is_known_before_it_is_read() {
    let store = sample_store();
    let all = || KvRange {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        ..KvRange::default()
    };
    let cases = [
        (all(), (2, 4)),
        (KvRange { revision: 5, ..all() }, (1, 2)),
        (KvRange { revision: 9, ..all() }, (0, 0)),
        (
            KvRange {
                keys_only: true,
                ..all()
            },
            (2, 2),
        ),
        (
            KvRange {
                count_only: true,
                ..all()
            },
            (0, 0),
        ),
        (
            KvRange {
                min_mod_revision: 7,
                ..all()
            },
            (1, 2),
        ),
        (
            KvRange {
                limit: 1,
                order: KvSortOrder::Descend,
                ..all()
            },
            (2, 2),
        ),
    ];
    for (range, (rows, bytes)) in cases {
        assert_eq!(store.range_cost(&range), KvCost { rows, bytes }, "{range:?}");
    }
    assert_eq!(
        (
            store.keys_left_after_range(&all(), 3),
            store.keys_left_after_range(&all(), 1)
        ),
        (Some(1), None)
    );
    let past = KvRange { revision: 5, ..all() };
    assert_eq!(
        (
            store.keys_left_after_range(&past, 5),
            store.keys_left_after_range(&past, 4)
        ),
        (Some(0), None)
    );
}

#[test]
fn recently_compacted_changes_can_still_be_watched() {
    let revisions = |store: &KvStore, from| {
        let sets = store.history(Revision(from))?;
        Ok(sets.map(|set| set.revision.0).collect::<Vec<_>>())
    };
    let compacted_below = |floor| {
        Err(Compacted {
            floor: Revision(floor),
        })
    };
    let mut store = sample_store();
    assert_eq!(revisions(&store, 1), Ok(vec![2, 3, 4, 5, 6, 7]));
    assert!(store.compact(4).is_ok());
    assert_eq!(revisions(&store, 2), Ok(vec![2, 3, 4, 5, 6, 7]));
    assert_eq!(revisions(&store, 4), Ok(vec![4, 5, 6, 7]));
    assert_eq!(revisions(&store, 6), Ok(vec![6, 7]));
    assert_eq!(revisions(&store, 1), compacted_below(2));
    assert!(store.compact(7).is_ok());
    assert_eq!(revisions(&store, 3), Ok(vec![3, 4, 5, 6, 7]));
    assert_eq!(revisions(&store, 8), Ok(vec![]));
    assert_eq!(
        (store.history_floor(), store.compacted()),
        (Revision(2), Revision(7))
    );
    // Recently compacted changes are not replicated state, so a restored store lacks them.
    let restored = restored(&store);
    assert_eq!(revisions(&restored, 7), compacted_below(8));
    assert_eq!(revisions(&restored, 8), Ok(vec![]));
}

#[test]
fn a_transaction_that_changes_nothing_makes_no_revision() {
    let mut store = KvStore::default();
    assert!(store.delete(b"a").is_none());
    assert!(store.commit().is_none());
    assert_eq!((store.revision(), store.compacted()), (Revision(1), Revision(0)));
}

#[test]
fn range_bounds_are_as_in_etcd() {
    type Case = (&'static [u8], &'static [u8], &'static [&'static [u8]]);
    let cases: &[Case] = &[
        (b"b", b"", &[b"b"]),
        (b"b", b"\0", &[b"b", b"ba", b"c"]),
        (b"\0", b"\0", &[b"a", b"b", b"ba", b"c"]),
        (b"b", b"c", &[b"b", b"ba"]),
        (b"b", b"b", &[]),
        (b"c", b"b", &[]),
        (b"x", b"", &[]),
    ];
    let mut store = KvStore::default();
    for key in ["a", "b", "ba", "c"] {
        put(&mut store, key, "v");
    }
    for (key, end, want) in cases {
        let present: Vec<_> = store.current_rows(key, end).map(|(key, _)| &key[..]).collect();
        assert_eq!(present, *want, "{key:?} to {end:?}");
        let past: Vec<_> = store
            .rows_at(key, end, Revision(5))
            .map(|(key, _)| &key[..])
            .collect();
        assert_eq!(past, *want, "{key:?} to {end:?}, at revision 5");
    }
}

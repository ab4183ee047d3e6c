//! Checks `PackedRows`, which stores rows in pages, against a `BTreeMap`, and checks how full the pages are.

use std::collections::BTreeMap;

use equivalent::Comparable;
use proptest::collection::vec;
use proptest::prelude::*;
use quorate_types::Revision;

use super::*;

fn row(value: &[u8], created: u64, modified: u64, version: u64) -> Row {
    Row {
        value: Bytes::copy_from_slice(value),
        create_revision: Revision(created),
        mod_revision: Revision(modified),
        version,
        lease: 0,
    }
}

/// Puts a row, and returns the previous one.
fn put(packed: &mut PackedRows, key: &Bytes, row: &Row) -> Option<Arc<Row>> {
    let Put { before, after, .. } = packed.put(key, |_| row.clone());
    assert_eq!(*after, *row);
    before
}

#[test]
fn packed_rows_round_trip() {
    let long = vec![7; 100_000];
    let cases: [(&str, &[u8], Row); 5] = [
        ("empty key and value", b"", row(b"", 0, 0, 0)),
        ("short key and value", b"key", row(b"value", 2, 3, 1)),
        ("two-byte varints", b"k", row(b"v", 127, 255, 128)),
        (
            "the largest numbers",
            b"k",
            row(b"v", u64::MAX, u64::MAX, u64::MAX),
        ),
        ("long key and value", &long, row(&long, 1, u64::MAX, 9)),
    ];
    for (name, key, row) in cases {
        let key = Bytes::copy_from_slice(key);
        let mut packed = PackedRows::default();
        assert_eq!(put(&mut packed, &key, &row), None, "{name}");
        assert_eq!(packed.row(&key).as_deref(), Some(&row), "{name}");
        assert_eq!(packed.value(&key), Some(&row.value[..]), "{name}");
        let owned: Vec<_> = packed.iter_owned(Bound::Unbounded).collect();
        assert_eq!(owned, [(key.clone(), Arc::new(row))], "{name}");
        assert!(packed.take(&key).is_some(), "{name}");
        assert_eq!((packed.row(&key), packed.row_count()), (None, 0), "{name}");
    }
}

fn check_pages(packed: &PackedRows) {
    let mut last: Option<Vec<u8>> = None;
    for page in packed.pages.iter() {
        assert!(page.len() > 0);
        assert!(page.len() == 1 || page.size() <= PAGE_BYTES_MAX);
        for at in 0..page.len() {
            let key = Some(page.entry(at).0.concat());
            assert!(last < key, "keys ascend, within a page and from one to the next");
            last = key;
        }
    }
}

/// The key for a number. Many keys share a prefix, some are a prefix of others, and some are longer than a
/// page.
fn key(number: u16) -> Vec<u8> {
    let [high, low] = number.to_be_bytes();
    match number % 7 {
        0 => vec![low],
        1..=3 => [&[1; 20][..], &[high, low]].concat(),
        4 => [&[1; 20][..], &[high, low], &[1; 20]].concat(),
        5 => vec![1; usize::from(number)],
        _ => [&[2; 3_000][..], &[high, low]].concat(),
    }
}

proptest! {
    #[test]
    fn packed_rows_behave_like_a_map(
        writes in vec((0_u16..300, prop_oneof![
            2 => Just(None),
            7 => (0_usize..120).prop_map(Some),
            1 => (0_usize..6_000).prop_map(Some),
        ]), 1..600),
        from in 0_u16..300,
    ) {
        let (mut packed, mut map) = (PackedRows::default(), BTreeMap::new());
        let mut midway_snapshot = None;
        for (at, (number, length)) in writes.iter().enumerate() {
            let key = Bytes::from(key(*number));
            if let Some(length) = length {
                // Some rows share their create revision.
                let row = row(&vec![at as u8; *length], at as u64 / 8, at as u64, 1);
                let before = put(&mut packed, &key, &row);
                prop_assert_eq!(before, map.insert(key, Arc::new(row)));
            } else {
                prop_assert_eq!(packed.take(&key).map(|(_, row)| row), map.remove(&key));
            }
            if at == writes.len() / 2 {
                midway_snapshot = Some((packed.clone(), map.clone()));
            }
        }
        let from = key(from);
        for (packed, map) in midway_snapshot.into_iter().chain([(packed, map)]) {
            check_pages(&packed);
            prop_assert_eq!(packed.row_count(), map.len());
            let last = map.last_key_value().map(|(key, _)| &key[..]);
            prop_assert_eq!(packed.all_keys_are_below(&from), last.is_none_or(|last| last < &from[..]));
            for bounds in [Bound::Unbounded, Bound::Included(&from[..]), Bound::Excluded(&from[..])] {
                let want = map.range::<[u8], _>((bounds, Bound::Unbounded));
                let want: Vec<_> = want.map(|(key, row)| (key.clone(), Arc::clone(row))).collect();
                let values = packed.values(bounds);
                let values: Vec<_> = values.map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
                let wanted = want.iter().map(|(key, row)| (key.to_vec(), row.value.to_vec()));
                prop_assert_eq!(values, wanted.collect::<Vec<_>>());
                prop_assert_eq!(packed.iter_owned(bounds).collect::<Vec<_>>(), want);
            }
            let mut all = Vec::new();
            packed.for_each_row(|key, row| all.push((key.to_vec(), row.mod_revision)));
            let want = map.iter().map(|(key, row)| (key.to_vec(), row.mod_revision));
            prop_assert_eq!(all, want.collect::<Vec<_>>());
            for number in 0_u16..300 {
                let key = key(number);
                prop_assert_eq!(packed.row(&key), map.get(&key[..]).cloned());
            }
        }
    }
}

/// Pages first compare a 24-byte, zero-padded key prefix. Some of these keys tie on it.
#[test]
fn pages_are_ordered_by_their_first_keys() {
    let long = [7; 30];
    let keys: Vec<&[u8]> = vec![
        b"",
        b"\0",
        b"\0\0",
        b"a",
        b"a\0",
        b"b",
        &long[..23],
        &long[..24],
        &long[..25],
        &long,
    ];
    let mut sorted = keys.clone();
    sorted.sort_unstable();
    let page = |key: &[u8]| Page::new(&[EncodedRow::new(key, &encode(&row(b"", 1, 1, 1)))]);
    for (at, key) in sorted.iter().enumerate() {
        for (other_at, other) in sorted.iter().enumerate() {
            let want = at.cmp(&other_at);
            assert_eq!(
                SearchKey::new(key).compare(&page(other)),
                want,
                "{key:?} {other:?}"
            );
            assert_eq!(page(key).cmp(&page(other)), want, "{key:?} {other:?}");
        }
    }
}

#[test]
fn pages_are_well_filled_for_any_insertion_order() {
    const ROWS: u32 = 20_000;
    let fill = |order: &dyn Fn(u32) -> (u32, u64)| {
        let mut packed = PackedRows::default();
        let mut bytes = 0;
        for number in 0..ROWS {
            let (key, revision) = order(number);
            let row = row(&[0; 40], revision, revision, 1);
            bytes += key.to_be_bytes().len() + encode(&row).len();
            put(&mut packed, &Bytes::copy_from_slice(&key.to_be_bytes()), &row);
        }
        assert_eq!(packed.row_count(), ROWS as usize);
        let page_bytes: usize = packed.pages.iter().map(|page| page.size()).sum();
        bytes as f64 / page_bytes as f64
    };
    // Each case has a name, the key and revision of each row, and the minimum fill ratio of the pages.
    type Order = fn(u32) -> (u32, u64);
    let cases: [(&str, Order, f64); 4] = [
        ("ascending", |n| (n, n.into()), 0.9),
        ("descending", |n| (ROWS - n, n.into()), 0.45),
        ("random", |n| (n.wrapping_mul(2_654_435_761), n.into()), 0.6),
        (
            "ascending batches of 100 keys, with the batches in descending order",
            |n| (ROWS - n / 100 * 100 + n % 100, u64::from(n / 100)),
            0.6,
        ),
    ];
    for (name, order, least) in cases {
        let filled = fill(&order);
        assert!(filled > least, "{name}: {filled:.2}");
    }
}

#[test]
fn common_key_prefix_is_stored_once_per_page() {
    const ROWS: usize = 10_000;
    let mut packed = PackedRows::default();
    for number in 0..ROWS as u32 {
        let key = [&[1; 30][..], &number.to_be_bytes()].concat();
        put(&mut packed, &Bytes::from(key), &row(&[7; 10], 1, 1, 1));
    }
    let page_bytes: usize = packed.pages.iter().map(|page| page.size()).sum();
    // A row needs its value, three varints, its key suffix and length, its offset, and a share of the prefix.
    assert!(page_bytes < ROWS * 20, "{} bytes per row", page_bytes / ROWS);
}

#[test]
fn small_pages_are_merged() {
    let mut packed = PackedRows::default();
    let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
    for number in 0..10_000 {
        put(&mut packed, &key(number), &row(&[0; 40], 1, 1, 1));
    }
    let pages = packed.pages.len();
    for number in (0..10_000).filter(|number| number % 50 > 0) {
        packed.take(&key(number));
    }
    check_pages(&packed);
    assert_eq!(packed.row_count(), 200);
    assert!(
        packed.pages.len() * 10 < pages,
        "{} of {pages} pages remain",
        packed.pages.len()
    );
}

#[test]
fn drained_pages_are_freed() {
    let mut packed = PackedRows::default();
    for number in 0..10_000u32 {
        put(
            &mut packed,
            &Bytes::from(number.to_be_bytes().to_vec()),
            &row(&[7; 40], 1, 1, 1),
        );
    }
    let all: Vec<_> = packed.iter_owned(Bound::Unbounded).collect();
    let pages: Vec<_> = packed.pages.iter().map(Page::downgrade).collect();
    let kept = || pages.iter().filter(|page| page.strong_count() > 0).count();
    let (half, mut drained) = (all.len() / 2, packed.drain());
    let first: Vec<_> = drained.by_ref().take(half).collect();
    assert_eq!(first, all[..half]);
    drop((first, all));
    assert!(
        kept() <= pages.len() / 2 + 1,
        "{} of {} live",
        kept(),
        pages.len()
    );
    assert_eq!(drained.count(), 10_000 - half);
    assert_eq!(kept(), 0);
}

#[test]
fn defragmenting_moves_every_page_and_keeps_every_row() {
    let mut rows = PackedRows::default();
    for key in 0..2_000_u32 {
        let revision = quorate_types::Revision(1);
        let value = vec![key as u8; 600].into();
        rows.insert_new(
            &key.to_be_bytes(),
            Row {
                value,
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                lease: 0,
            },
        );
    }
    let old = rows.clone();
    let steps = std::iter::successors(Some(Vec::new()), |from| rows.defragment(from)).count();
    assert!(steps > 1);
    assert!(old.values(Bound::Unbounded).eq(rows.values(Bound::Unbounded)));
    let mut pairs = old.values(Bound::Unbounded).zip(rows.values(Bound::Unbounded));
    assert!(pairs.all(|(old, new)| old.1.as_ptr() != new.1.as_ptr()));
}

use std::collections::BTreeMap;

use prost::Message;
use quorate_api::v1;

use super::table::{Cursor, DELETIONS_MAX, PAGE_BYTES, Route, Table, Update, revision_of};

/// Tokens by key; 0 for an item without an owner.
type State = BTreeMap<String, u64>;

fn update(key: &str, state: &State, skips_states: bool) -> Update {
    let route = match state.get(key) {
        None => Route::Deleted,
        Some(0) => Route::Unserved,
        Some(&token) => Route::Ready {
            name: format!("w{}", token % 3),
            address: String::new(),
            token,
        },
    };
    Update {
        key: key.to_owned(),
        route,
        skips_states,
    }
}

fn table(revision: u64, state: &State) -> Table {
    Table::new(
        b"id".to_vec(),
        revision,
        state.keys().map(|key| update(key, state, false)).collect(),
    )
}

/// Applies one response to `state`. Returns its revision, if it has one, and whether it begins a snapshot.
fn read(table: &mut Table, cursor: &mut Cursor, state: &mut State) -> (Option<u64>, bool) {
    let page = table.read(cursor, true);
    assert!(page.len() < 2 * PAGE_BYTES);
    let response = v1::WatchRoutesResponse::decode(page).unwrap();
    if response.snapshot {
        state.clear();
    }
    let ready = response.owners.into_iter().flat_map(|owner| owner.items);
    state.extend(ready.map(|item| (item.key, item.token)));
    state.extend(response.unserved.into_iter().map(|key| (key, 0)));
    for key in response.deleted {
        state.remove(&key);
    }
    (revision_of(&response.position, b"id"), response.snapshot)
}

#[test]
fn a_slow_reader_that_moves_between_replicas_sees_only_real_states() {
    let mut seed = 1_u64;
    let mut random = |below: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % below
    };
    // Three keys fill a response.
    let keys: Vec<_> = (0..8).map(|key| key.to_string().repeat(PAGE_BYTES / 3)).collect();
    let mut state = State::new();
    let mut replicas = [(); 2].map(|()| (table(0, &state), 0, State::new(), BTreeMap::new()));
    let (mut at, mut cursor, mut staged) = (0, Cursor::new(None), State::new());
    let (mut position, mut applied, mut checks) = (None, State::new(), 0);
    for revision in 1..10_000 {
        let key = &keys[random(keys.len())];
        match random(3) {
            0 => state.remove(key),
            1 => state.insert(key.clone(), 0),
            _ => state.insert(key.clone(), revision),
        };
        for (replica, reached, expected, touched) in &mut replicas {
            touched
                .entry(key)
                .and_modify(|again| *again = true)
                .or_insert(false);
            if random(6) == 0 {
                let touched = std::mem::take(touched).into_iter();
                replica.advance(
                    revision,
                    touched.map(|(key, again)| update(key, &state, again)).collect(),
                );
                (*reached, *expected) = (revision, state.clone());
                if random(20) == 0 {
                    *replica = table(revision, &state);
                }
            }
        }
        if random(8) == 0 && Some(replicas[1 - at].1) >= position {
            (at, cursor, staged) = (1 - at, Cursor::new(position), applied.clone());
        }
        let (replica, reached, expected, _) = &mut replicas[at];
        if random(2) == 0
            && let (Some(complete), _) = read(replica, &mut cursor, &mut staged)
        {
            assert!(
                complete == *reached && staged == *expected,
                "at revision {revision}"
            );
            (position, applied, checks) = (Some(complete), staged.clone(), checks + 1);
        }
    }
    assert!(checks > 1_000);
}

#[test]
fn only_a_reader_that_misses_too_many_deletions_gets_a_snapshot() {
    for deletions in [DELETIONS_MAX, DELETIONS_MAX + 1] {
        let mut state: State = (0..=deletions).map(|key| (key.to_string(), 1)).collect();
        let (mut table, mut cursor) = (table(1, &state), Cursor::new(Some(1)));
        let deleted = state.keys().skip(1).map(|key| update(key, &State::new(), false));
        table.advance(2, deleted.collect());
        assert_eq!(
            read(&mut table, &mut cursor, &mut state).1,
            deletions > DELETIONS_MAX
        );
        while !cursor.is_complete() {
            assert!(!read(&mut table, &mut cursor, &mut state).1);
        }
        assert_eq!(state, State::from([("0".to_owned(), 1)]));
    }
}

#[test]
fn readers_share_the_encoding_of_a_change() {
    let state = State::from([("a".to_owned(), 1)]);
    let mut table = table(1, &state);
    assert!(!table.advance(2, vec![update("a", &state, false)]));
    assert!(table.advance(3, vec![update("a", &State::new(), false)]));
    let [first, second] = [1, 2].map(|revision| table.read(&mut Cursor::new(Some(revision)), true));
    assert_eq!(first.as_ptr(), second.as_ptr());
}

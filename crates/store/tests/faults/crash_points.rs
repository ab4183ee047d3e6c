//! A crash at every write and sync of a snapshot's installation, of a truncation and of a repair, and again at every
//! write and sync of the start that follows. Each time, the store must start by itself with all that it has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use quorate_store::{
    DiskOptions, DiskStore, Entry, Identity, Repair, RepairableStore, Store, finish_installation,
};
use quorate_types::{ClusterId, Incarnation, MemberName, NodeId, Term};
use tempfile::TempDir;

use crate::crash_states::{State, acknowledge, record};
use crate::disk_faults::run;
use crate::support::{
    Storage, append, entry_of, pos, purge, raw_snapshot, read_all, records, save_vote, truncate, vote,
    write_snapshot,
};
use crate::trials::Test;

pub(crate) const TESTS: &[Test] = &[
    ("crashes_while_a_snapshot_replaces_a_shorter_log", || {
        run(catch_up(Tail { term: 4, end: 12 }, true))
    }),
    ("crashes_while_a_snapshot_replaces_a_longer_log", || {
        run(catch_up(Tail { term: 2, end: 30 }, true))
    }),
    ("crashes_while_a_snapshot_ends_inside_a_matching_log", || {
        run(catch_up(Tail { term: 3, end: 25 }, true))
    }),
    ("crashes_during_a_truncation", || {
        run(catch_up(Tail { term: 2, end: 30 }, false))
    }),
    ("crashes_while_a_torn_write_is_dropped", || run(drop_torn_write())),
    ("crashes_while_damaged_files_are_set_aside", || run(set_aside())),
];

/// The follower's log has two chunks, and the leader's entries begin another.
const OPTIONS: DiskOptions = DiskOptions {
    chunk_bytes: 16 * 1024,
    tail_bytes: 0,
    has_reserve: false,
};
/// The follower has committed the entries before this index.
const TAIL_START: u64 = 5;
const SNAPSHOT_INDEX: u64 = 20;
const LEADER_END: u64 = 36;
const TERM_AFTER_DROP: Term = Term(99);

// The steps of a follower that catches up.
const STORED_SNAPSHOT: usize = 1;
const VOTED: usize = 2;
const TRUNCATED: usize = 3;
const APPENDED: usize = 4;

/// The follower's uncommitted entries.
#[derive(Clone, Copy)]
struct Tail {
    term: u64,
    end: u64,
}

fn entries(indexes: Range<u64>, term_at: impl Fn(u64) -> u64) -> Vec<Entry> {
    let term = |index| if index < TAIL_START { 1 } else { term_at(index) };
    indexes.map(|index| entry_of(term(index), index, 700)).collect()
}

fn leader_entries(indexes: Range<u64>) -> Vec<Entry> {
    entries(indexes, |index| if index < 25 { 3 } else { 5 })
}

fn identity(node: u64, incarnation: Incarnation) -> Identity {
    Identity {
        cluster: ClusterId(9),
        node: NodeId(node),
        incarnation,
        name: MemberName::new("a").unwrap(),
    }
}

/// The recording simulates what a sync does, so the files can be in memory, where syncs take no time.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

async fn follower(root: &Path, tail: Tail) -> Arc<dyn Store> {
    let store: Arc<dyn Store> = Arc::new(DiskStore::open(root, OPTIONS).await.unwrap());
    let identity = identity(1, store.facts().incarnation);
    store.save_identity(identity).await.unwrap();
    append(&store, entries(0..tail.end, |_| tail.term)).await.unwrap();
    store.save_committed(Some(pos(1, TAIL_START - 1)));
    save_vote(&store, vote(tail.term, true)).await.unwrap();
    write_snapshot(&store, Some(pos(1, 2)), &records(5))
        .await
        .unwrap();
    purge(&store, pos(1, 2)).await.unwrap();
    store
}

/// Opens the directory as a replica does, and drops a torn write. Returns whether there was one.
async fn open(root: &Path) -> (Arc<dyn Store>, bool) {
    match DiskStore::open(root, OPTIONS).await {
        Ok(store) => (Arc::new(store), false),
        Err(_) => {
            let store = RepairableStore::open(root, |damage| damage.torn.is_some()).await;
            let store = store.unwrap();
            store.drop_torn_write(TERM_AFTER_DROP).await.unwrap();
            (Arc::new(store), true)
        }
    }
}

/// The files that a start reads to decide what it must write.
fn without_metadata(state: &State) -> State {
    let is_metadata = |path: &Path| {
        path.iter().any(|part| part == "facts.sled") || path.with_extension("") == Path::new("IDENTITY")
    };
    let mut state = state.clone();
    state.0.retain(|path, _| !is_metadata(path));
    state
}

/// Calls `start` on each of the `first` states, and on the states that a second crash during that start can leave.
///
/// `start` gets the acknowledged step, and what the start before it has returned, if there was one. Of the states
/// that differ only in their metadata, one gets the second crash.
async fn start_after_crashes<T: Copy + Ord>(
    first: BTreeMap<State, usize>,
    start: impl AsyncFn(&Path, usize, Option<T>) -> T,
) {
    let restored = |state: &State| {
        let dir = directory();
        state.write_to(dir.path());
        dir
    };
    let (mut crashed_again, mut started) = (BTreeSet::new(), BTreeSet::new());
    for (state, acknowledged) in &first {
        let (dir, mut result) = (restored(state), None);
        let first_start = async { result = Some(start(dir.path(), *acknowledged, None).await) };
        if !crashed_again.insert((without_metadata(state), *acknowledged)) {
            first_start.await;
            continue;
        }
        for state in record(dir.path(), first_start).await.into_keys() {
            if started.insert((without_metadata(&state), *acknowledged, result)) {
                start(restored(&state).path(), *acknowledged, result).await;
            }
        }
    }
    println!(
        "{} states after one crash, {} after two",
        first.len(),
        started.len()
    );
    assert!(
        first.len() > 10 && started.len() > 10,
        "the calls were not intercepted"
    );
}

/// A follower gets the leader's log, with or without its snapshot. The steps have openraft's order.
async fn catch_up(tail: Tail, gets_snapshot: bool) {
    let (leader, snapshot) = (Storage::memory().open().await, pos(3, SNAPSHOT_INDEX));
    write_snapshot(&leader, Some(snapshot), &records(20))
        .await
        .unwrap();
    let (id, bytes) = raw_snapshot(&leader).await;
    let matches = tail.term == snapshot.term.0;

    let dir = directory();
    let store = follower(dir.path(), tail).await;
    let states = record(dir.path(), async {
        if gets_snapshot {
            let mut receiver = store.receive_snapshot(id).await.unwrap();
            receiver.write(0, bytes).await.unwrap();
            receiver.finish().await.unwrap();
            acknowledge(STORED_SNAPSHOT);
        }
        save_vote(&store, vote(5, true)).await.unwrap();
        acknowledge(VOTED);
        if !matches && tail.end > SNAPSHOT_INDEX {
            truncate(&store, Some(pos(1, TAIL_START - 1))).await.unwrap();
            acknowledge(TRUNCATED);
        }
        if gets_snapshot {
            purge(&store, snapshot).await.unwrap();
        }
        let last = store.log_state().last;
        store.save_committed(last);
        let missing = leader_entries(last.unwrap().index.0 + 1..LEADER_END);
        append(&store, missing).await.unwrap();
        acknowledge(APPENDED);
        store.close().await;
    });

    start_after_crashes(states.await, async |root, acknowledged, had_only_opened| {
        let (store, was_torn) = open(root).await;
        // Only a write that extends a file can be torn, and the opening of an intact log has none.
        assert!(
            !was_torn || had_only_opened != Some(true),
            "an opening has torn the log"
        );
        let opened = store.log_state();
        finish_installation(&*store).await.unwrap();

        let (log, found) = (store.log_state(), read_all(&store).await);
        let indexes = log.purged.unwrap().index.0 + 1..log.last.unwrap().index.0 + 1;
        let covered = store.snapshot().unwrap().id.last.unwrap();
        let case = format!("after step {acknowledged}: {log:?}, snapshot {covered}");
        assert!(
            log.purged <= Some(covered) && log.committed >= Some(pos(1, TAIL_START - 1)),
            "{case}"
        );
        assert!(
            covered == snapshot || !gets_snapshot || acknowledged < STORED_SNAPSHOT,
            "{case}"
        );
        let term = if acknowledged >= VOTED { 5 } else { tail.term };
        assert!(log.vote >= Some(vote(term, true)), "{case}");
        assert!(log.vote >= Some(vote(covered.term.0, false)), "{case}");
        if found == leader_entries(indexes.clone()) {
            let end_min = match acknowledged {
                APPENDED => LEADER_END,
                _ if matches => tail.end,
                _ => TAIL_START.max(covered.index.0 + 1),
            };
            assert!(indexes.end >= end_min, "{case}");
        } else {
            assert!(found == entries(3..tail.end, |_| tail.term), "{case}");
            assert!(covered != snapshot && acknowledged < TRUNCATED, "{case}");
        }
        store.close().await;
        !was_torn && log == opened
    })
    .await;
}

/// A closed follower's directory, whose last chunk `damage` has changed.
async fn damaged_follower(tail: Tail, damage: impl FnOnce(&mut Vec<u8>)) -> TempDir {
    let dir = directory();
    follower(dir.path(), tail).await.close().await;
    let chunks = fs::read_dir(dir.path().join("log")).unwrap();
    let chunk = chunks.map(|chunk| chunk.unwrap().path()).max().unwrap();
    let mut bytes = fs::read(&chunk).unwrap();
    damage(&mut bytes);
    fs::write(chunk, bytes).unwrap();
    dir
}

/// The torn write may have been a vote, so the log must never open without the higher vote that replaces it.
async fn drop_torn_write() {
    let tail = Tail { term: 2, end: 30 };
    let dir = damaged_follower(tail, |chunk| {
        chunk.resize(chunk.len().next_multiple_of(512) + 512, 0);
        chunk.extend([7; 700]);
    });
    let dir = dir.await;
    let start = async |root: &Path, _, _| {
        let (store, _) = open(root).await;
        assert_eq!(store.log_state().vote.unwrap().term, TERM_AFTER_DROP);
        assert!(read_all(&store).await == entries(3..tail.end, |_| tail.term));
        store.close().await;
    };
    let states = record(dir.path(), start(dir.path(), 0, None)).await;
    start_after_crashes(states, start).await;
}

/// The directory has the old identity and its damage, or the new identity, no data, and all old files in a subdirectory.
async fn set_aside() {
    let dir = damaged_follower(Tail { term: 2, end: 30 }, |chunk| chunk[900] ^= 1).await;
    let data = |root: &Path| ["log", "snapshots"].map(|part| State::of(&root.join(part)));
    let (old_data, new) = (data(dir.path()), identity(2, Incarnation(7)));
    let start = async |root: &Path, _, _| {
        let store = RepairableStore::open(root, |_| true).await.unwrap();
        if let Some(damage) = store.damage() {
            assert!(damage.identity.node == NodeId(1) && data(root) == old_data);
            store.set_aside(new.clone()).await.unwrap();
        }
        assert_eq!(store.facts().identity.as_ref(), Some(&new));
        assert_eq!((store.log_state().last, store.snapshot()), (None, None));
        let kept = store.kept().await;
        assert!(kept.len() == 1 && data(&kept[0]) == old_data, "{kept:?}");
        store.close().await;
    };
    let states = record(dir.path(), start(dir.path(), 0, None)).await;
    start_after_crashes(states, start).await;
}

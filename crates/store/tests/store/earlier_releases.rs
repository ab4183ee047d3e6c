//! Releases 0.1.0 and 0.2.0 keep their log with the `raft-log` crate. A closed store must have written the same
//! files, and must continue that crate's log.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use proptest::prelude::*;
use quorate_store::{DiskOptions, DiskStore, Entry, EntryKind, LogState, Store};
use quorate_types::Position;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::{Decode, Encode};
use raft_log::{Config, RaftLog, chunked_wal};

use crate::support::{append, entry_of, pos, purge, read_all, save_vote, truncate, vote, write_snapshot};

/// No tail, so that every read goes to the files.
const OPTIONS: DiskOptions = DiskOptions {
    chunk_bytes: 1000,
    tail_bytes: 0,
    has_reserve: false,
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct OldLogTypes;

impl raft_log::Types for OldLogTypes {
    type LogId = Field<24>;
    type LogPayload = Payload;
    type Vote = Field<17>;
    type Callback = SyncSender<io::Result<()>>;
    type UserData = ();

    fn log_index(position: &Field<24>) -> u64 {
        u64::from_be_bytes(*position.0.last_chunk().unwrap())
    }

    fn payload_size(payload: &Payload) -> u64 {
        payload.0.len() as u64
    }
}

/// An encoded position or vote. Their numbers are big-endian, so the bytes have the order of the values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Field<const N: usize>([u8; N]);

impl<const N: usize> Encode for Field<N> {
    fn encode<W: Write>(&self, mut out: W) -> io::Result<usize> {
        out.write_all(&self.0).map(|()| N)
    }
}

impl<const N: usize> Decode for Field<N> {
    fn decode<R: Read>(mut input: R) -> io::Result<Self> {
        let mut bytes = [0; N];
        input.read_exact(&mut bytes).map(|()| Self(bytes))
    }
}

/// An encoded payload, with its header.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Payload(Vec<u8>);

impl Encode for Payload {
    fn encode<W: Write>(&self, mut out: W) -> io::Result<usize> {
        out.write_all(&self.0).map(|()| self.0.len())
    }
}

impl Decode for Payload {
    fn decode<R: Read>(mut input: R) -> io::Result<Self> {
        let Field(head @ [_, a, b, c, d, ..]) = Field::<9>::decode(&mut input)?;
        let mut bytes = head.to_vec();
        bytes.resize(9 + u32::from_be_bytes([a, b, c, d]) as usize, 0);
        input.read_exact(&mut bytes[9..]).map(|()| Self(bytes))
    }
}

fn id(position: Position) -> Field<24> {
    let numbers = [position.term.0, position.leader.0, position.index.0];
    Field(numbers.map(u64::to_be_bytes).concat().try_into().unwrap())
}

fn encoded(entry: &Entry) -> (Field<24>, Payload) {
    let mut bytes = vec![match entry.kind {
        EntryKind::Blank => 1,
        EntryKind::Command => 2,
        EntryKind::Membership => 3,
    }];
    bytes.extend(u32::try_from(entry.payload.len()).unwrap().to_be_bytes());
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    bytes.extend_from_slice(&entry.payload);
    (id(entry.position), Payload(bytes))
}

fn open_old_log(log: &Path) -> RaftLog<OldLogTypes> {
    let config = Config {
        wal: chunked_wal::Config {
            dir: log.to_string_lossy().into_owned(),
            read_buffer_size: Some(4096),
            chunk_max_records: None,
            chunk_max_size: Some(OPTIONS.chunk_bytes),
            truncate_incomplete_record: Some(false),
            flush_batch_wait: Some(std::time::Duration::ZERO),
            flush_batch_max_items: None,
            flush_queue_max_bytes: None,
        },
        log_cache_max_items: None,
        log_cache_capacity: None,
    };
    RaftLog::open(Arc::new(config)).unwrap()
}

fn flush(log: &mut RaftLog<OldLogTypes>) {
    let (sender, receiver) = sync_channel(1);
    log.flush(true, Some(sender)).unwrap();
    receiver.recv().unwrap().unwrap();
    log.wait_worker_idle().unwrap();
}

fn chunks(log: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(log).unwrap().map(Result::unwrap);
    let named = files.map(|file| {
        (
            file.file_name().into_string().unwrap(),
            fs::read(file.path()).unwrap(),
        )
    });
    named.filter(|(name, _)| name != "LOCK").collect()
}

#[derive(Debug, Clone)]
enum Step {
    Append {
        count: u64,
        bytes: usize,
    },
    /// Commits an entry, and saves a vote so that the commit is flushed.
    Commit(prop::sample::Index),
    Truncate(prop::sample::Index),
    Purge(prop::sample::Index),
    /// Installs a snapshot beyond the log, of the committed term, which the log's tail may exceed.
    InstallSnapshot,
    /// Closes both logs, and lets each writer continue the files of the other.
    SwapFiles,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (1..12_u64, 0..400_usize).prop_map(|(count, bytes)| Step::Append { count, bytes }),
        2 => any::<prop::sample::Index>().prop_map(Step::Commit),
        2 => any::<prop::sample::Index>().prop_map(Step::Truncate),
        2 => any::<prop::sample::Index>().prop_map(Step::Purge),
        1 => Just(Step::InstallSnapshot),
        2 => Just(Step::SwapFiles),
    ]
}

/// Applies a step to both logs. `term` is above that of all earlier steps.
async fn apply(step: &Step, term: u64, store: &Arc<dyn Store>, old_log: &mut RaftLog<OldLogTypes>) {
    let LogState {
        committed,
        purged,
        last,
        ..
    } = store.log_state();
    let next = |position: Option<Position>| position.map_or(0, |position| position.index.0 + 1);
    let held: Vec<Position> = read_all(store).await.iter().map(|entry| entry.position).collect();
    let uncommitted: Vec<Position> = held.iter().copied().filter(|at| Some(*at) > committed).collect();
    match step {
        Step::Append { count, bytes } => {
            let indexes = next(last)..next(last) + count;
            let entries: Vec<Entry> = indexes.map(|index| entry_of(term, index, *bytes)).collect();
            old_log.append(entries.iter().map(encoded)).unwrap();
            append(store, entries).await.unwrap();
        }
        Step::Commit(pick) if !uncommitted.is_empty() => {
            let bytes = [&term.to_be_bytes()[..], &1_u64.to_be_bytes(), &[1]].concat();
            old_log.save_vote(Field(bytes.try_into().unwrap())).unwrap();
            old_log.commit(id(*pick.get(&uncommitted))).unwrap();
            store.save_committed(Some(*pick.get(&uncommitted)));
            save_vote(store, vote(term, true)).await.unwrap();
        }
        Step::Truncate(pick) if uncommitted.len() > 1 => {
            let keep = Some(*pick.get(&uncommitted[..uncommitted.len() - 1]));
            old_log.truncate(next(keep)).unwrap();
            truncate(store, keep).await.unwrap();
        }
        Step::Purge(pick) if !held.is_empty() => {
            old_log.purge(id(*pick.get(&held))).unwrap();
            purge(store, *pick.get(&held)).await.unwrap();
        }
        Step::InstallSnapshot => {
            let keep = committed.max(purged);
            let snapshot = pos(keep.map_or(0, |keep| keep.term.0), next(last) + 5);
            if last > Some(snapshot) {
                old_log.truncate(next(keep)).unwrap();
            }
            old_log.purge(id(snapshot)).unwrap();
            purge(store, snapshot).await.unwrap();
        }
        _ => {}
    }
}

async fn compare(steps: Vec<Step>) {
    let dir = tempfile::tempdir().unwrap();
    let [data, ours, theirs, aside] =
        ["data", "data/log", "earlier", "aside"].map(|name| dir.path().join(name));
    fs::create_dir(&theirs).unwrap();
    let mut store: Arc<dyn Store> = Arc::new(DiskStore::open(&data, OPTIONS).await.unwrap());
    // A purged log opens only with a snapshot that covers the purge.
    write_snapshot(&store, Some(pos(1000, 1000)), &[]).await.unwrap();
    let mut old_log = open_old_log(&theirs);
    for (term, step) in (1..).zip(steps.iter().chain([&Step::SwapFiles])) {
        apply(step, term, &store, &mut old_log).await;
        if matches!(step, Step::SwapFiles) {
            let before = (store.log_state(), read_all(&store).await);
            store.close().await;
            flush(&mut old_log);
            drop(old_log);
            assert!(
                chunks(&ours) == chunks(&theirs),
                "the files differ after step {term}"
            );
            for (from, to) in [(&ours, &aside), (&theirs, &ours), (&aside, &theirs)] {
                fs::rename(from, to).unwrap();
            }
            store = Arc::new(DiskStore::open(&data, OPTIONS).await.unwrap());
            old_log = open_old_log(&theirs);
            assert_eq!((store.log_state(), read_all(&store).await), before);
            let read: Vec<_> = old_log.read(0, u64::MAX).map(Result::unwrap).collect();
            assert_eq!(read, before.1.iter().map(encoded).collect::<Vec<_>>());
        }
        flush(&mut old_log);
        assert_eq!(store.stats().log_bytes, old_log.on_disk_size());
    }
    store.close().await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_log_has_the_same_files_as_in_earlier_releases(steps in prop::collection::vec(step(), 20..50)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.unwrap().block_on(compare(steps));
    }
}

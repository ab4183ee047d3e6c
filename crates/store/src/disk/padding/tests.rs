//! Builds the files that a power cut or damage leaves of a padded log, and checks how `inspect` classifies them.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};

use quorate_types::{NodeId, Position};

use super::*;
use crate::DiskOptions;
use crate::disk::DiskStore;
use crate::disk::chunks::list_chunks;
use crate::disk::inspect::inspect;
use crate::disk::record::Record;
use crate::disk::torn::TornChunk;
use crate::log_view::sample::{entry, pos};
use crate::store::{Entry, LogState, Store, Vote};

#[derive(Debug, PartialEq, Clone, Copy)]
enum Verdict {
    /// With the log's last entry.
    Opens(Option<Position>),
    /// The replica repairs this with its peers.
    Torn,
    Damaged,
}

struct Log {
    directory: tempfile::TempDir,
}

impl Log {
    fn new() -> Self {
        Self {
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn write(&self, chunk: &[u8]) -> PathBuf {
        let path = self.directory.path().join("r-00_000_000_000_000_000_000.wal");
        fs::write(&path, chunk).unwrap();
        path
    }

    fn judge(&self, chunk: &[u8]) -> Verdict {
        let (directory, path) = (self.directory.path(), self.write(chunk));
        let verdict = match inspect(directory, true, 0) {
            Ok(scan) => Verdict::Opens(scan.view.state().last),
            Err(error) if TornChunk::find(directory, &error).is_some() => Verdict::Torn,
            Err(_) => Verdict::Damaged,
        };
        // ext4 flushes a file that is overwritten, which is slow.
        fs::remove_file(path).unwrap();
        verdict
    }
}

/// A chunk's file, as the writer leaves it after each write. Its padding is short, which keeps the tests quick.
#[derive(Clone, Default)]
struct Written {
    file: Vec<u8>,
    end: usize,
}

impl Written {
    /// A chunk whose one entry ends at `end`.
    fn up_to(end: usize, is_padded: bool) -> Self {
        let start = |payload_bytes| [Record::Checkpoint(LogState::default()), sized(0, payload_bytes)];
        let empty = Self::default().then(&start(0), false).end;
        Self::default().then(&start(end - empty), is_padded)
    }

    fn then(&self, records: &[Record], is_padded: bool) -> Self {
        let mut write = Vec::new();
        records.iter().for_each(|record| record.encode(&mut write));
        let end = self.end + write.len();
        if is_padded {
            pad_in_steps(&mut write, self.end, self.file.len(), PAGE_BYTES);
        }
        let mut file = self.file.clone();
        file.resize(file.len().max(self.end + write.len()), 0);
        file[self.end..][..write.len()].copy_from_slice(&write);
        Self { file, end }
    }
}

fn sized(index: u64, payload_bytes: usize) -> Record {
    Record::Entry(Entry {
        payload: vec![7; payload_bytes].into(),
        ..entry(1, index)
    })
}

/// An entry and a commit position with this many bytes in all.
fn write_of(bytes: usize) -> [Record; 2] {
    let records = |payload_bytes| [sized(1, payload_bytes), Record::Commit(pos(1, 0))];
    records(bytes - Written::default().then(&records(0), false).end)
}

/// The file after a power cut that has kept the sectors whose bit is set in `kept`, counted from the write's first.
fn after_power_cut(before: &Written, after: &Written, kept: u32, has_new_length: bool) -> Vec<u8> {
    let mut file = before.file.clone();
    if has_new_length {
        file.resize(after.file.len(), 0);
    }
    let first = before.end / SECTOR_BYTES;
    let sectors = file.chunks_mut(SECTOR_BYTES).zip(after.file.chunks(SECTOR_BYTES));
    for (number, (old, new)) in sectors.skip(first).enumerate() {
        if kept >> number & 1 == 1 {
            old.copy_from_slice(&new[..old.len()]);
        }
    }
    file
}

/// Starts and sizes of a write that put either of its ends at, just before and just after the end of a sector or a page.
fn placements() -> impl Iterator<Item = (usize, usize)> {
    let near = |end| {
        [
            end - 37,
            end - 12,
            end - 4,
            end - 3,
            end - 1,
            end,
            end + 1,
            end + 3,
            end + 9,
        ]
    };
    let starts = [3072, 3584].into_iter().flat_map(near);
    let placed = starts.flat_map(move |start| {
        [3584, 4096, 4608]
            .into_iter()
            .flat_map(near)
            .map(move |end| (start, end))
    });
    placed
        .filter(|(start, end)| start + 100 <= *end)
        .map(|(start, end)| (start, end - start))
}

#[test]
fn no_subset_of_sectors_needs_more_repair_than_without_padding() {
    let log = Log::new();
    for (start, bytes) in placements() {
        let [(before, after), (unpadded_before, unpadded_after)] = [true, false].map(|is_padded| {
            let before = Written::up_to(start, is_padded);
            let after = before.then(&write_of(bytes), is_padded);
            (before, after)
        });
        let with_records = after.end.div_ceil(SECTOR_BYTES) - start / SECTOR_BYTES;
        // The sectors of padding are all kept or all lost.
        let subsets = (0..1 << with_records).flat_map(|kept| [kept, kept | u32::MAX << with_records]);
        for (kept, has_new_length) in subsets.flat_map(|kept| [(kept, false), (kept, true)]) {
            let case = format!("{bytes} bytes at {start}, sectors {kept:b}, new length {has_new_length}");
            let file = after_power_cut(&before, &after, kept, has_new_length);
            let has_lost_no_new_sector =
                file[before.file.len()..] == after.file[before.file.len()..file.len()];
            match log.judge(&file) {
                Verdict::Opens(last) if file.starts_with(&after.file[..after.end]) => {
                    assert_eq!(last, Some(pos(1, 1)), "{case}");
                }
                Verdict::Opens(last) => assert!(last >= Some(pos(1, 0)), "{case}"),
                verdict => {
                    assert!(!has_lost_no_new_sector, "{case}: {verdict:?}");
                    assert_eq!(verdict, Verdict::Torn, "{case}");
                    let unpadded = after_power_cut(&unpadded_before, &unpadded_after, kept, true);
                    let without_padding = log.judge(&unpadded);
                    assert!(
                        verdict == without_padding || without_padding == Verdict::Damaged,
                        "{case}: {verdict:?}, but {without_padding:?} without padding"
                    );
                }
            }
        }
    }
}

/// The first of `record`'s variants whose checksum ends with `ending`.
fn with_checksum(ending: &[u8], record: impl Fn(u64) -> Record) -> Record {
    let has_ending = |record: &Record| {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        bytes.ends_with(ending)
    };
    (0..).map(record).find(has_ending).unwrap()
}

fn commit_with_checksum(ending: &[u8]) -> Record {
    with_checksum(ending, |number| {
        Record::Commit(Position {
            leader: NodeId(number),
            ..pos(0, 0)
        })
    })
}

/// Such a record is intact although the sector with its last bytes was lost.
#[test]
fn a_checksum_that_ends_like_a_lost_sector_is_no_damage() {
    let log = Log::new();
    for ending in [&[0xff][..], &[0xff, 0xff], &[0], &[0, 0]] {
        let commit = commit_with_checksum(ending);
        let vote = with_checksum(ending, |number| {
            Record::Vote(Vote {
                node: NodeId(number),
                ..Vote::default()
            })
        });
        // The first write stays within the padding, and the second extends the file.
        for (start, sector) in [(700, 2048), (3300, 4608)] {
            for (record, later) in [(&commit, None), (&vote, Some(sized(2, 600)))] {
                let before = Written::up_to(start, true);
                let write = |payload_bytes| vec![sized(1, payload_bytes), record.clone()];
                let mut records = write(sector + ending.len() - before.then(&write(0), true).end);
                records.extend(later);
                let after = before.then(&records, true);
                for kept in 0..1 << 6 {
                    let verdict = log.judge(&after_power_cut(&before, &after, kept, true));
                    let is_right = match verdict {
                        Verdict::Opens(last) => last >= Some(pos(1, 0)),
                        Verdict::Torn => after.file.len() > before.file.len(),
                        Verdict::Damaged => false,
                    };
                    assert!(is_right, "{record:?} at {sector}, sectors {kept:b}: {verdict:?}");
                }
            }
        }
    }
}

#[test]
fn a_checksum_that_ends_like_a_lost_sector_hides_no_later_write() {
    let log = Log::new();
    for lost in [blank_sector(2048), [0; SECTOR_BYTES]] {
        let first = Written::up_to(700, true);
        let commit = commit_with_checksum(&lost[..1]);
        let write = |payload_bytes| [sized(1, payload_bytes), commit.clone()];
        let second = first.then(&write(2049 - first.then(&write(0), true).end), true);
        let third = second.then(&[sized(2, 900), Record::Commit(pos(1, 1))], true);
        // An earlier sector is lost too, so that the search for a later write begins before the commit record.
        let mut file = third.file;
        file[1024..1536].fill(0);
        file[2048..2560].copy_from_slice(&lost);
        assert_eq!(log.judge(&file), Verdict::Damaged, "{}", lost[0]);
    }
}

#[test]
fn padding_is_not_reported_as_an_incomplete_write() {
    let log = Log::new();
    for end in 1020..=1024 {
        log.write(&Written::up_to(end, true).file);
        let unfinished = inspect(log.directory.path(), true, 0).unwrap().unfinished;
        assert_eq!(unfinished.map_or(0, |write| write.bytes), 0, "{end}");
    }
}

#[test]
fn no_lost_page_of_a_long_padding_loses_a_record() {
    let log = Log::new();
    let Written { mut file, end } = Written::up_to(3000, false).then(&write_of(400), false);
    pad(&mut file, 0, 3000);
    assert_eq!(file.len(), SMALL_WRITE_STEP_BYTES);
    let pages = (end.next_multiple_of(PAGE_BYTES)..file.len()).step_by(PAGE_BYTES);
    for start in pages {
        for lost in [start..start + PAGE_BYTES, start..file.len(), PAGE_BYTES..start] {
            let mut file = file.clone();
            file[lost.clone()].fill(0);
            assert_eq!(log.judge(&file), Verdict::Opens(Some(pos(1, 1))), "{lost:?}");
        }
    }
}

#[test]
fn no_flipped_bit_loses_a_record() {
    let log = Log::new();
    let endings = [
        sized(1, 20),
        Record::Commit(pos(1, 0)),
        Record::Vote(Vote::default()),
        Record::TruncateAfter(None),
        Record::PurgeUpto(pos(1, 0)),
    ];
    for ending in endings.map(|record| [record]) {
        let bytes = Written::default().then(&ending, false).end;
        let starts = [0, 1, 3, 4, 12].map(|inside| 1024 - inside);
        let by_end = [1023, 1024, 1025, 1028].map(|end| end - bytes);
        for start in starts.into_iter().chain(by_end) {
            let Written { mut file, end } = Written::up_to(start, true).then(&ending, true);
            let intact = log.judge(&file);
            assert!(matches!(intact, Verdict::Opens(_)), "{ending:?} at {start}");
            for bit in (start - 8) * 8..(end + 16) * 8 {
                file[bit / 8] ^= 1 << (bit % 8);
                let verdict = log.judge(&file);
                let is_harmless = bit >= end * 8 && verdict == intact;
                assert!(
                    is_harmless || !matches!(verdict, Verdict::Opens(_)),
                    "{ending:?} at {start}, bit {bit}: {verdict:?}"
                );
                file[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }
}

#[test]
fn no_byte_that_turns_into_padding_loses_a_record() {
    let log = Log::new();
    for (start, bytes) in placements() {
        let written = Written::up_to(start, true).then(&write_of(bytes), true);
        for at in (start..start + 48).chain(written.end - 48..written.end) {
            let mut file = written.file.clone();
            if std::mem::replace(&mut file[at], FIRST_BYTE) != FIRST_BYTE {
                let verdict = log.judge(&file);
                assert!(
                    !matches!(verdict, Verdict::Opens(_)),
                    "{bytes} bytes at {start}, byte {at}: {verdict:?}"
                );
            }
        }
    }
}

#[test]
fn a_sector_that_is_erased_or_stale_before_a_later_write_is_damage() {
    let log = Log::new();
    let first = Written::up_to(700, true);
    let second = first.then(&write_of(1500), true);
    let third = second.then(&[sized(2, 100)], true);
    for start in [512, 1024, 1536] {
        let stale = &first.file[start..start + SECTOR_BYTES];
        for sector in [stale, &[0; SECTOR_BYTES], &[0xff; SECTOR_BYTES]] {
            let mut file = third.file.clone();
            file[start..start + SECTOR_BYTES].copy_from_slice(sector);
            assert_eq!(log.judge(&file), Verdict::Damaged, "at {start}");
        }
    }
}

#[test]
fn an_erased_sector_of_the_last_write_is_damage() {
    let log = Log::new();
    for (start, bytes) in placements() {
        let written = Written::up_to(start, true).then(&write_of(bytes), true);
        for sector in start / SECTOR_BYTES..written.end / SECTOR_BYTES {
            let mut file = written.file.clone();
            file[sector * SECTOR_BYTES..][..SECTOR_BYTES].fill(0xff);
            assert_eq!(
                log.judge(&file),
                Verdict::Damaged,
                "{bytes} bytes at {start}, sector {sector}"
            );
        }
    }
}

async fn append(store: &DiskStore, index: u64) {
    let (done, receiver) = tokio::sync::oneshot::channel();
    let done = Box::new(|result| done.send(result).unwrap());
    store.append(vec![entry(1, index)], done);
    receiver.await.unwrap().unwrap();
}

fn last_chunk(root: &Path) -> (PathBuf, u64) {
    let last = list_chunks(&root.join("log")).unwrap().pop().unwrap();
    (last.path, last.bytes)
}

#[tokio::test]
async fn only_the_last_chunk_of_an_open_store_has_padding() {
    let directory = tempfile::tempdir().unwrap();
    let (root, log) = (directory.path(), directory.path().join("log"));
    let options = DiskOptions {
        chunk_bytes: 6000,
        ..DiskOptions::default()
    };
    let has_padding = || inspect(&log, true, 0).unwrap().unfinished.is_some();
    let store = DiskStore::open(root, options).await.unwrap();
    append(&store, 0).await;
    let mut lengths = Vec::new();
    for index in 1..300 {
        append(&store, index).await;
        assert_eq!(
            inspect(&log, true, 0).unwrap().view.state().last,
            Some(pos(1, index))
        );
        lengths.push(last_chunk(root));
    }
    lengths.dedup();
    assert!(has_padding() && lengths.len() < 10, "{lengths:?}");
    let (path, _) = last_chunk(root);
    let as_after_a_crash = fs::read(&path).unwrap();
    store.close().await;
    assert!(!has_padding());

    fs::write(&path, as_after_a_crash).unwrap();
    let store = DiskStore::open(root, options).await.unwrap();
    append(&store, 300).await;
    store.close().await;
    let scan = inspect(&log, true, 0).unwrap();
    assert_eq!(
        (scan.view.state().last, scan.unfinished),
        (Some(pos(1, 300)), None)
    );
}

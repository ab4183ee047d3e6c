//! Tests of `inspect`, which checks the log on opening: every flipped bit, truncation and missing chunk file.
#![allow(clippy::unwrap_used)]

use std::os::unix::fs::FileExt;

use super::*;
use crate::DiskOptions;
use crate::disk::DiskStore;
use crate::log_view::Lookup;
use crate::log_view::sample::{entries, pos};
use crate::store::{Entry, Store, Vote};

const CHUNK_BYTES: usize = 700;

/// Waits until `write` is durable, so that each write gets its own flush and the layout is deterministic.
async fn durable(write: impl FnOnce(crate::WriteCallback)) {
    let (done, receiver) = tokio::sync::oneshot::channel();
    write(Box::new(|result| done.send(result).unwrap()));
    receiver.await.unwrap().unwrap();
}

/// Builds a log of three chunks with every kind of record. Returns the data, log and chunk paths.
async fn sample() -> (tempfile::TempDir, PathBuf, Vec<PathBuf>) {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions {
        chunk_bytes: CHUNK_BYTES,
        tail_bytes: CHUNK_BYTES,
        has_reserve: false,
    };
    let store = DiskStore::open(dir.path(), options).await.unwrap();
    let vote = |term, committed| Vote {
        term: quorate_types::Term(term),
        committed,
        ..Vote::default()
    };
    durable(|done| store.append(entries(1, 0..12), done)).await;
    durable(|done| store.save_vote(vote(2, false), done)).await;
    durable(|done| store.truncate_after(Some(pos(1, 9)), done)).await;
    durable(|done| store.append(entries(2, 10..20), done)).await;
    store.save_committed(Some(pos(2, 15)));
    durable(|done| store.save_vote(vote(2, true), done)).await;
    durable(|done| store.purge_upto(pos(1, 3), done)).await;
    durable(|done| store.append(entries(2, 20..24), done)).await;
    durable(|done| store.save_vote(vote(3, false), done)).await;
    store.close().await;
    let log = dir.path().join("log");
    let chunks: Vec<PathBuf> = list_chunks(&log).unwrap().into_iter().map(|c| c.path).collect();
    assert_eq!(chunks.len(), 3);
    (dir, log, chunks)
}

fn contents(view: &LogView) -> (LogState, Vec<Entry>) {
    let Lookup::InMemory(entries) = view.read(0, u64::MAX, usize::MAX) else {
        panic!("all entries should be in memory");
    };
    (view.state(), entries)
}

fn read_log(log: &Path) -> Result<(LogState, Vec<Entry>), OpenError> {
    inspect(log, true, usize::MAX).map(|inspected| contents(&inspected.view))
}

fn flip_every_bit(log: &Path) {
    assert!(read_log(log).is_ok());
    for Chunk { path, .. } in list_chunks(log).unwrap() {
        let intact = fs::read(&path).unwrap();
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        for bit in 0..intact.len() * 8 {
            let (byte, offset) = (intact[bit / 8], bit as u64 / 8);
            file.write_all_at(&[byte ^ (1 << (bit % 8))], offset).unwrap();
            match read_log(log) {
                Err(OpenError::LogDamaged {
                    path: named,
                    offset: reported,
                    ..
                }) => assert!(named == path && reported <= offset, "bit {bit}: {reported}"),
                other => panic!("bit {bit} of {}: {other:?}", path.display()),
            }
            file.write_all_at(&[byte], offset).unwrap();
        }
        assert_eq!(fs::read(&path).unwrap(), intact, "inspection modifies nothing");
    }
}

#[tokio::test]
async fn no_flipped_bit_goes_unnoticed() {
    let (_dir, log, _) = sample().await;
    let (state, all) = read_log(&log).unwrap();
    assert_eq!(state.last, Some(pos(2, 23)));
    assert_eq!(all, [entries(1, 4..10), entries(2, 10..24)].concat());
    flip_every_bit(&log);
}

quorate_types::if_bugs_are_planted! {
    #[tokio::test]
    async fn accepting_any_torn_tail_would_be_noticed() {
        use quorate_types::sabotage::{Bug, with_bug};
        let (_dir, log, _) = sample().await;
        let result = std::panic::catch_unwind(|| with_bug(Bug::TornTailAccepted, || flip_every_bit(&log)));
        assert!(result.is_err());
    }
}

#[tokio::test]
async fn no_flipped_bit_makes_any_last_record_look_unfinished() {
    type Ending = fn(&DiskStore, crate::WriteCallback);
    let endings: [(&str, Ending); 6] = [
        ("a checkpoint", |_, done| done(Ok(()))),
        ("an entry", |store, done| store.append(entries(1, 3..4), done)),
        ("a vote", |store, done| store.save_vote(Vote::default(), done)),
        ("a truncation", |store, done| {
            store.truncate_after(Some(pos(1, 1)), done)
        }),
        ("a truncation of all entries", |store, done| {
            store.truncate_after(None, done)
        }),
        ("a purge", |store, done| store.purge_upto(pos(1, 1), done)),
    ];
    for (name, end) in endings {
        let dir = tempfile::tempdir().unwrap();
        let options = DiskOptions::default();
        let store = DiskStore::open(dir.path(), options).await.unwrap();
        if name != "a checkpoint" {
            store.append(entries(1, 0..3), Box::new(|result| result.unwrap()));
        }
        end(&store, Box::new(|result| result.unwrap()));
        store.close().await;
        flip_every_bit(&dir.path().join("log"));
    }
}

#[tokio::test]
async fn truncation_is_an_unfinished_write_only_in_the_last_chunk() {
    let (_dir, log, chunks) = sample().await;
    let whole = read_log(&log).unwrap();
    for (number, path) in chunks.iter().enumerate() {
        let intact = fs::read(path).unwrap();
        let mut whole_records = 0;
        for bytes in (0..intact.len()).rev() {
            let file = fs::OpenOptions::new().write(true).open(path).unwrap();
            for zeros in [100, 0] {
                file.set_len(bytes as u64).unwrap();
                file.set_len(bytes as u64 + zeros).unwrap();
                let found = inspect(&log, true, usize::MAX);
                if number < 2 {
                    assert!(found.is_err(), "chunk {number} cut at {bytes}");
                    continue;
                }
                // Zeros are accepted after a whole record, but may be rejected after a partial record.
                let Ok(found) = found else {
                    assert!(zeros > 0, "cut at {bytes}");
                    continue;
                };
                let (state, entries) = contents(&found.view);
                assert!(whole.1.starts_with(&entries), "cut at {bytes}");
                assert!(state.last >= Some(pos(2, 19)), "cut at {bytes}");
                let is_whole = found.unfinished.is_none();
                assert_eq!(
                    is_whole,
                    zeros == 0 && ends_a_record(&intact, bytes),
                    "cut at {bytes}"
                );
                whole_records += usize::from(is_whole);
            }
        }
        fs::write(path, &intact).unwrap();
        assert!(number < 2 || whole_records > 3, "{whole_records}");
    }
}

fn ends_a_record(chunk: &[u8], bytes: usize) -> bool {
    let mut rest = &chunk[..bytes];
    while !rest.is_empty() {
        if Record::decode(&mut rest).is_err() {
            return false;
        }
    }
    true
}

#[tokio::test]
async fn blocks_that_a_crash_left_unwritten_are_an_unfinished_write() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let large = |index| Entry {
        payload: vec![7; 3000].into(),
        ..entries(1, index..index + 1).remove(0)
    };
    let store = DiskStore::open(dir.path(), DiskOptions::default()).await.unwrap();
    store.append(vec![large(0)], Box::new(|result| result.unwrap()));
    store.append(vec![large(1)], Box::new(|result| result.unwrap()));
    store.close().await;
    let path = list_chunks(&log).unwrap().remove(0).path;
    let intact = fs::read(&path).unwrap();
    let second_offset = intact.len() - 3045;
    let zero_and_flip = |from: usize, flipped: usize| {
        let mut bytes = intact.clone();
        bytes[from..].fill(0);
        bytes[flipped] ^= 1;
        fs::write(&path, bytes).unwrap();
        inspect(&log, true, usize::MAX)
    };
    for from in (second_offset + 1..intact.len() - 16).filter(|from| from % 512 == 0) {
        let found = zero_and_flip(from, from - 1).unwrap();
        assert_eq!(found.view.state().last, Some(pos(1, 0)), "from {from}");
        assert_eq!(
            found.unfinished.map(|unfinished| unfinished.offset),
            Some(second_offset as u64)
        );
    }
    assert!(
        zero_and_flip(second_offset - 600, second_offset - 601).is_ok(),
        "both entries may have been in one flush"
    );
    assert!(
        zero_and_flip(intact.len(), second_offset + 100).is_err(),
        "a flipped bit without trailing zeros is damage"
    );

    drop(zero_and_flip(second_offset / 512 * 512 + 1024, second_offset + 1));
    let store = DiskStore::open(dir.path(), DiskOptions::default()).await.unwrap();
    store.append(vec![large(1)], Box::new(|result| result.unwrap()));
    store.close().await;
    assert_eq!(read_log(&log).unwrap().1, [large(0), large(1)]);
}

#[tokio::test]
async fn a_lost_sector_before_intact_ones_is_damage_even_in_the_last_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = DiskStore::open(dir.path(), DiskOptions::default()).await.unwrap();
    durable(|done| store.append(entries(1, 0..40), done)).await;
    durable(|done| store.append(entries(1, 40..80), done)).await;
    let log = dir.path().join("log");
    let path = list_chunks(&log).unwrap().remove(0).path;
    store.close().await;
    let intact = fs::read(&path).unwrap();
    assert!(intact.len() > 8 * 512);
    for from in (0..intact.len() - 512).step_by(512) {
        let mut bytes = intact.clone();
        bytes[from..from + 512].fill(0);
        fs::write(&path, bytes).unwrap();
        let found = read_log(&log);
        assert!(matches!(found, Err(OpenError::LogDamaged { .. })), "from {from}");
    }
}

/// A power cut can zero a last block that holds only a few bytes. Some checksums end with zeros anyway, and a
/// flipped bit must not be mistaken for such a loss.
#[tokio::test]
async fn a_zeroed_short_last_block_is_distinguished_from_a_flipped_bit() {
    let dir = tempfile::tempdir().unwrap();
    DiskStore::open(dir.path(), DiskOptions::default())
        .await
        .unwrap()
        .close()
        .await;
    let log = dir.path().join("log");
    let path = list_chunks(&log).unwrap().remove(0).path;
    let before = fs::read(&path).unwrap();
    let (mut ending_with_zeros, mut one_bit_lost) = (0, 0);
    for (lost, number) in (1..=20_usize).flat_map(|lost| (0..500_u16).map(move |number| (lost, number))) {
        let with_payload = |bytes| {
            let mut payload = number.to_be_bytes().to_vec();
            payload.resize(bytes, 7);
            let entry = Entry {
                payload: payload.into(),
                ..entries(1, 0..1).remove(0)
            };
            let mut chunk = before.clone();
            Record::Entry(entry).encode(&mut chunk);
            chunk
        };
        let mut chunk = with_payload(2 * 512 + lost - with_payload(0).len());
        let lost_bits: u32 = chunk[2 * 512..].iter().map(|byte| byte.count_ones()).sum();
        chunk[2 * 512..].fill(0);
        fs::write(&path, &chunk).unwrap();
        let found = inspect(&log, true, usize::MAX).map(|found| found.unfinished.map(|end| end.offset));
        match lost_bits {
            0 => {
                assert_eq!(found.unwrap(), None, "{lost}, {number}: no bit lost");
                flip_every_bit(&log);
                ending_with_zeros += 1;
            }
            1 => {
                assert!(found.is_err(), "{lost}, {number}: a flipped bit looks the same");
                one_bit_lost += 1;
            }
            _ => assert_eq!(found.unwrap(), Some(before.len() as u64), "{lost}, {number}"),
        }
    }
    assert!(ending_with_zeros > 0 && one_bit_lost > 0);
}

#[tokio::test]
async fn missing_and_foreign_chunks_are_damage() {
    let (dir, log, chunks) = sample().await;
    for (missing, want) in [
        (0, "were not purged"),
        (1, "a part of the log before it is missing"),
    ] {
        let aside = dir.path().join("aside");
        fs::rename(&chunks[missing], &aside).unwrap();
        let error = read_log(&log).unwrap_err().to_string();
        assert!(error.contains(want), "{error}");
        fs::rename(&aside, &chunks[missing]).unwrap();
    }
    fs::write(log.join("r-1.wal"), b"").unwrap();
    assert!(
        read_log(&log)
            .unwrap_err()
            .to_string()
            .contains("its name is not")
    );
    fs::remove_file(log.join("r-1.wal")).unwrap();
    for chunk in &chunks[1..] {
        fs::remove_file(chunk).unwrap();
    }
    fs::write(&chunks[0], b"").unwrap();
    let error = read_log(&log).unwrap_err().to_string();
    assert!(error.contains("its beginning is missing"), "{error}");
    assert!(
        inspect(&log, false, 0).is_ok(),
        "an empty first chunk is valid in a directory that was never opened"
    );
    fs::remove_file(&chunks[0]).unwrap();
    assert!(read_log(&log).unwrap_err().to_string().contains("are missing"));
    assert!(inspect(&log, false, 0).is_ok());
}

#[tokio::test]
async fn chunk_may_be_unfinished_if_all_later_chunks_are_empty() {
    /// The size of the commit or purge record that ends the second chunk.
    const LAST_RECORD_BYTES: usize = 36;
    let (_dir, log, chunks) = sample().await;
    let intact: Vec<Vec<u8>> = chunks.iter().map(|path| fs::read(path).unwrap()).collect();
    fs::write(&chunks[2], b"").unwrap();
    assert!(read_log(&log).is_ok());
    fs::write(&chunks[1], &intact[1][..intact[1].len() - 3]).unwrap();
    let unfinished = inspect(&log, true, 0).unwrap().unfinished.unwrap();
    assert_eq!(
        (unfinished.path, unfinished.bytes),
        (chunks[1].clone(), LAST_RECORD_BYTES as u64 - 3)
    );
    // A byte in the later chunk proves that the earlier one was completely flushed.
    fs::write(&chunks[2], b"x").unwrap();
    assert!(
        read_log(&log)
            .unwrap_err()
            .to_string()
            .contains("continues after it")
    );
    // The same holds for a truncation between two records.
    let between = &intact[1][..intact[1].len() - LAST_RECORD_BYTES];
    fs::write(&chunks[1], between).unwrap();
    assert!(read_log(&log).unwrap_err().to_string().contains("is missing"));
    fs::write(&chunks[2], b"").unwrap();
    assert_eq!(inspect(&log, true, 0).unwrap().unfinished, None);
}

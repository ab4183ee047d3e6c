//! Replays logs and snapshots of earlier releases, from which every build must compute the same state.
//!
//! `v1.log` holds entries as replicas of feature level 1 wrote them, each with the digest of the state after
//! it. `v1.snapshot` holds the records of a snapshot taken at its end. Each level has such a pair. The files
//! are recorded once and never changed: a failure means that this build would diverge from older replicas
//! during a rolling upgrade. New behaviour needs a new feature level and new files.
//!
//! Record the files of a new level with `RECORD_GOLDEN=1`. Existing files are not overwritten.

#![allow(clippy::disallowed_methods)]

mod record;
mod worker_faults;

use std::convert::Infallible;
use std::fs;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_machine::Machine;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::Index;

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Bytes {
    let digits = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(digits).collect::<Vec<_>>().into()
}

fn lines(name: &str) -> Vec<String> {
    let text = fs::read_to_string(path(name)).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

/// Replays the log of a level, and checks the digest after every entry.
fn replay(level: u32) -> Machine {
    let mut machine = Machine::genesis();
    for (index, line) in lines(&format!("v{level}.log")).iter().enumerate() {
        let (digest, entry) = line.split_once(' ').unwrap();
        machine.apply(Index(index as u64), &unhex(entry)).unwrap();
        let now = format!("{:032x}", machine.image().digest());
        assert_eq!(
            now, digest,
            "the state differs after entry {index} of v{level}.log"
        );
    }
    machine
}

#[test]
fn old_logs_replay_to_their_digests() {
    record::record_if_requested();
    for level in 1..=FEATURE_LEVEL_MAX {
        let image = replay(level).image();
        assert!(image.audit().is_ok());
        assert!(image.applied_index() > Some(Index(300)));
        assert_eq!(image.feature_level(), level);
    }
}

#[test]
fn only_the_transactions_that_passed_every_check_left_their_items() {
    record::record_if_requested();
    let pool = replay(13).image().pool("checked").unwrap();
    let kept = ('a'..='g').filter(|key| pool.item(&format!("t/{key}")).is_some());
    assert_eq!(String::from_iter(kept), "afg");
}

#[test]
fn old_snapshots_restore_to_the_replayed_state_and_encode_identically() {
    record::record_if_requested();
    for level in 1..=FEATURE_LEVEL_MAX {
        let records = lines(&format!("v{level}.snapshot"))
            .iter()
            .map(|line| unhex(line))
            .collect::<Vec<_>>();
        let restored = Machine::restore(records.iter().cloned().map(Ok::<_, Infallible>)).unwrap();
        assert_eq!(restored.image().digest(), replay(level).image().digest());
        let written: Vec<_> = restored.image().snapshot_records().collect();
        assert_eq!(written, records);
    }
}

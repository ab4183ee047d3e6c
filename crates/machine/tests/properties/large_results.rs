//! Tests of transactions with large results: the cached result is bounded, the key-value pairs that it omits
//! can be rebuilt (`StateImage::fill_rows`), and every state can be written to a snapshot.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_kv::{KvCommand, KvDelete, KvOp, KvPut, KvRange, KvReply, KvTxn};
use quorate_machine::{Command, Machine, Outcome, Reply, RequestId, encode_outcome};

use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::limits::SNAPSHOT_RECORD_BYTES_MAX;
use quorate_types::{ClientId, Index};

use super::generate_kv::{kv_command, kv_lease_command};
use super::{config, restore, to_snapshot};

/// The last feature level that caches whole results.
const FULL_CACHE_LEVEL: u32 = 7;
/// An upper bound on a cached result, including the counts and revisions of its operations.
const CACHED_BYTES_MAX: usize = 70_000;
const CLIENT: ClientId = ClientId(1);

/// A machine with one client that acknowledges no result (its `floor` stays at 1), so that every result stays
/// cached.
struct Harness {
    machine: Machine,
    entries: u64,
}

impl Harness {
    fn new(level: u32) -> Self {
        let mut harness = Self {
            machine: Machine::genesis(),
            entries: 0,
        };
        for command in [
            Command::RaiseFeatureLevel { level },
            Command::RegisterClient { client: CLIENT },
        ] {
            harness.apply(&command, None).unwrap();
        }
        harness
    }

    fn apply(&mut self, command: &Command, sequence: Option<u64>) -> Outcome {
        let request = sequence.map(|sequence| RequestId {
            client: CLIENT,
            sequence,
            floor: 1,
        });
        let applied = self
            .machine
            .apply(Index(self.entries), &command.encode(1, request));
        self.entries += 1;
        applied.unwrap().outcome
    }

    fn send(&mut self, command: &Command) -> Outcome {
        self.apply(command, Some(self.entries))
    }

    /// Checks that the state survives a snapshot whose records all fit in a file, and returns the records.
    fn check_snapshot(&self) -> Vec<Bytes> {
        let image = self.machine.image();
        let records = to_snapshot(&image);
        assert!(
            records
                .iter()
                .all(|record| record.len() <= SNAPSHOT_RECORD_BYTES_MAX)
        );
        assert_eq!(restore(records.clone()).unwrap().image().digest(), image.digest());
        records
    }
}

fn txn(success: Vec<KvOp>) -> Command {
    Command::from(KvTxn {
        success,
        ..KvTxn::default()
    })
}

fn range_all() -> KvOp {
    let (key, range_end) = ("\0".into(), "\0".into());
    KvOp::Range(KvRange {
        key,
        range_end,
        ..KvRange::default()
    })
}

/// Puts 18 MB of values, and returns a command that deletes them with `prev_kv`.
fn put_large_values(harness: &mut Harness) -> Command {
    for number in 0..12 {
        let (key, value) = (format!("old/{number}").into(), vec![b'x'; 1_500_000].into());
        harness
            .send(&txn(vec![KvOp::Put(KvPut {
                key,
                value,
                ..KvPut::default()
            })]))
            .unwrap();
    }
    let (key, range_end) = ("old/".into(), "old0".into());
    txn(vec![KvOp::Delete(KvDelete {
        key,
        range_end,
        prev_kv: true,
    })])
}

#[test]
fn a_cached_result_that_is_larger_than_a_record_is_written_in_parts() {
    let mut harness = Harness::new(FULL_CACHE_LEVEL);
    let delete = put_large_values(&mut harness);
    assert!(encode_outcome(&harness.send(&delete)).len() > SNAPSHOT_RECORD_BYTES_MAX);
    let full = harness.check_snapshot();

    // The last records are the parts and the trailer.
    let last_part = full.len() - 2;
    for lost in [last_part - 1, last_part] {
        let mut records = full.clone();
        records.remove(lost);
        assert!(restore(records).is_err(), "restored without record {lost}");
    }
}

#[test]
fn a_retry_is_applied_once_and_gets_its_previous_values_until_they_are_compacted() {
    let (mut reference, mut harness) = (Harness::new(FULL_CACHE_LEVEL), Harness::new(FEATURE_LEVEL_MAX));
    put_large_values(&mut reference);
    let delete = put_large_values(&mut harness);
    let (full, sequence) = (reference.send(&delete), harness.entries);
    let cached = harness.send(&delete);
    assert!(encode_outcome(&cached).len() < 100);

    // The keys exist again, and the retry reaches a replica that was restored from a snapshot.
    let deleted_at = harness.machine.image().kv_revision().0;
    put_large_values(&mut harness);
    harness.machine = restore(to_snapshot(&harness.machine.image())).unwrap();
    let revision = harness.machine.image().kv_revision();
    assert_eq!(harness.apply(&delete, Some(sequence)), cached);
    assert_eq!(harness.machine.image().kv_revision(), revision);
    // Not `assert_eq`, which would print 18 MB.
    assert!(harness.machine.image().fill_rows(&delete, cached.clone()) == Some(full));

    harness
        .send(&Command::Kv(KvCommand::Compact { revision: deleted_at }))
        .unwrap();
    harness.machine = restore(to_snapshot(&harness.machine.image())).unwrap();
    assert!(harness.machine.image().fill_rows(&delete, cached).is_none());
}

/// Replaces each put value "x" with the large `value`, and inserts a read of all keys after each operation.
fn enlarge(txn: &mut KvTxn, value: &Bytes) {
    for branch in [&mut txn.success, &mut txn.failure] {
        for mut op in std::mem::take(branch) {
            match &mut op {
                KvOp::Put(put) if put.value == "x" => put.value = value.clone(),
                KvOp::Txn(nested) => enlarge(nested, value),
                _ => {}
            }
            branch.extend([op, range_all()]);
        }
    }
}

fn large_commands(value_bytes: usize, count: usize) -> impl Strategy<Value = Vec<Command>> {
    let value = Bytes::from(vec![b'x'; value_bytes]);
    let command = prop_oneof![6 => kv_command(), 1 => kv_lease_command()].prop_map(move |mut command| {
        if let Command::Kv(KvCommand::Txn(txn)) = &mut command {
            enlarge(txn, &value);
        }
        command
    });
    prop::collection::vec(command, 1..count)
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn a_truncated_cached_result_is_rebuilt_in_full(commands in large_commands(30_000, 30)) {
        let (mut reference, mut harness) = (Harness::new(FULL_CACHE_LEVEL), Harness::new(FEATURE_LEVEL_MAX));
        let mut results = Vec::new();
        for command in &commands {
            let before = harness.machine.image();
            let (full, cached) = (reference.apply(command, None), harness.send(command));
            prop_assert!(encode_outcome(&cached).len() <= CACHED_BYTES_MAX);
            let rebuilt = harness.machine.image().fill_rows(command, cached.clone());
            prop_assert!(rebuilt == Some(full.clone()));
            if let Command::Kv(KvCommand::Txn(txn)) = command && txn.is_read_only() {
                prop_assert!(before.kv_read_txn(txn).map(|reply| Reply::Kv(KvReply::Txn(reply))) == full);
            }
            results.push((command, cached, full));
        }
        // At the end, each result is still rebuilt correctly, unless a compaction has made rebuilding
        // impossible.
        let image = harness.machine.image();
        for (command, cached, full) in results {
            match image.fill_rows(command, cached) {
                Some(rebuilt) => prop_assert!(rebuilt == full),
                None => prop_assert!(image.kv_compacted().0 > 0),
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..config() })]

    #[test]
    fn every_state_with_large_results_survives_a_snapshot(commands in large_commands(1_500_000, 20)) {
        for level in [FULL_CACHE_LEVEL, FEATURE_LEVEL_MAX] {
            let mut harness = Harness::new(level);
            for command in &commands {
                drop(harness.send(command));
            }
            drop(harness.send(&txn(vec![range_all(); 12])));
            harness.check_snapshot();
        }
    }
}

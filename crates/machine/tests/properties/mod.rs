//! Property tests over random logs. The logs draw names, ids and clients from small pools, so that commands
//! affect the objects that earlier ones created.

pub(crate) mod generate;
mod generate_kv;
mod large_results;
mod naive;
mod naive_catalog;
mod naive_kv;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use quorate_kv::KvRange;
use quorate_machine::{ApplyResult, Command, Machine, StateImage};
use quorate_types::Index;

use generate::{encode_log, random_log};
use generate_kv::{kv_command, kv_lease_command};
use naive_catalog::catalog_command;
use rows::{coordinator_rows, kv_rows};

fn apply(machine: &mut Machine, index: usize, entry: &Bytes) -> ApplyResult {
    machine.apply(Index(index as u64), entry).unwrap()
}

fn replay(entries: &[Bytes]) -> Machine {
    let mut machine = Machine::genesis();
    for (index, entry) in entries.iter().enumerate() {
        apply(&mut machine, index, entry);
    }
    machine
}

fn to_snapshot(image: &StateImage) -> Vec<Bytes> {
    image.snapshot_records().collect()
}

fn restore(records: Vec<Bytes>) -> Result<Machine, String> {
    let records = records.into_iter().map(Ok::<_, Infallible>);
    Machine::restore(records).map_err(|error| error.to_string())
}

/// The properties would hold trivially for logs in which nothing happens.
#[test]
fn random_logs_cover_acceptance_of_every_command_kind_and_rejection_of_many() {
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeSet::new();
    for _ in 0..1_000 {
        let log = random_log().new_tree(&mut runner).unwrap().current();
        let mut machine = Machine::genesis();
        for (index, (step, entry)) in log.iter().zip(encode_log(&log)).enumerate() {
            let applied = apply(&mut machine, index, &entry);
            let command = match &step.command {
                Command::Kv(command) => format!("Kv{command:?}"),
                Command::Coordinator(command) => format!("{command:?}"),
                command => format!("{command:?}"),
            };
            let name = command.split(['(', ' ']).next().unwrap().to_owned();
            seen.insert((name, applied.outcome.is_ok()));
        }
    }
    let accepted = seen.iter().filter(|(_, accepted)| *accepted).count();
    assert_eq!((accepted, seen.len() - accepted >= 17), (35, true), "{seen:?}");
}

/// Seeds of failures are not stored. Turn a failing log into a named test instead.
fn config() -> ProptestConfig {
    ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_same_log_gives_the_same_state(log in random_log()) {
        let entries = encode_log(&log);
        let (first, second) = (replay(&entries).image(), replay(&entries).image());
        prop_assert_eq!(first.digest(), second.digest());
        prop_assert_eq!(to_snapshot(&first), to_snapshot(&second));
    }

    #[test]
    fn no_snapshot_is_larger_than_its_estimate(log in random_log()) {
        let image = replay(&encode_log(&log)).image();
        let bytes: usize = to_snapshot(&image).iter().map(Bytes::len).sum();
        prop_assert!(bytes as u64 <= image.estimated_snapshot_bytes());
    }

    #[test]
    fn every_state_passes_the_audit(log in random_log()) {
        let mut machine = Machine::genesis();
        for (index, entry) in encode_log(&log).iter().enumerate() {
            apply(&mut machine, index, entry);
            let audit = machine.image().audit();
            prop_assert!(audit.is_ok(), "after {:?}: {audit:?}", log[index]);
        }
    }

    #[test]
    fn a_snapshot_plus_the_log_tail_equals_a_full_replay(log in random_log()) {
        let entries = encode_log(&log);
        let whole = replay(&entries).image();
        let mut machine = Machine::genesis();
        for split in 0..=entries.len() {
            let mut restored = restore(to_snapshot(&machine.image())).unwrap();
            prop_assert_eq!(restored.image().digest(), machine.image().digest());
            let own = Machine::restore_trusted(machine.image().snapshot_records().map(Ok::<_, Infallible>));
            prop_assert!(own.unwrap().image().audit().is_ok(), "the restore must recount objects");
            for (index, entry) in entries.iter().enumerate().skip(split) {
                apply(&mut restored, index, entry);
            }
            prop_assert_eq!(to_snapshot(&restored.image()), to_snapshot(&whole), "split at {}", split);
            if let Some(entry) = entries.get(split) {
                apply(&mut machine, split, entry);
            }
        }
    }

    #[test]
    fn rejection_changes_only_position_log_time_and_the_result_cache(log in random_log()) {
        let mut machine = Machine::genesis();
        for (index, entry) in encode_log(&log).iter().enumerate() {
            let before = machine.image();
            let applied = apply(&mut machine, index, entry);
            let after = machine.image();
            prop_assert_eq!(after.applied_index(), Some(Index(index as u64)));
            if applied.outcome.is_ok() || applied.replayed {
                continue;
            }
            prop_assert_eq!(&applied.change_set, &None);
            prop_assert_eq!(coordinator_rows(&before), coordinator_rows(&after));
            prop_assert_eq!(kv_rows(&before), kv_rows(&after));
            prop_assert_eq!(before.revision(), after.revision());
            prop_assert_eq!(before.kv_revision(), after.kv_revision());
            prop_assert_eq!(before.kv_compacted(), after.kv_compacted());
            prop_assert_eq!(before.feature_level(), after.feature_level());
            let (mut counts, now) = (before.counts(), after.counts());
            // Caching the rejection may discard the cached results (`answers`) that the request acknowledged.
            counts.answers = now.answers;
            prop_assert_eq!(counts, now);
        }
    }

    #[test]
    fn changes_replayed_on_the_old_rows_give_the_new_rows(log in random_log()) {
        let mut machine = Machine::genesis();
        for (index, entry) in encode_log(&log).iter().enumerate() {
            let before = machine.image();
            let applied = apply(&mut machine, index, entry);
            let after = machine.image();
            let mut replayed = coordinator_rows(&before);
            match applied.change_set {
                None => prop_assert_eq!(before.revision(), after.revision()),
                Some(set) => {
                    prop_assert_eq!((set.revision, after.revision()), (before.revision().next(), set.revision));
                    prop_assert!(!set.changes.is_empty());
                    for change in &set.changes {
                        let was = match &change.after {
                            Some(row) => replayed.insert(change.key.to_bytes(), (**row).clone()),
                            None => replayed.remove(&change.key[..]),
                        };
                        prop_assert_eq!(was.as_ref(), change.before.as_deref());
                    }
                }
            }
            prop_assert_eq!(replayed, coordinator_rows(&after));
        }
    }

    #[test]
    fn the_history_equals_the_applied_changes_also_after_a_restore(log in random_log()) {
        let mut machine = Machine::genesis();
        let mut sets: Vec<_> = machine.image().history(machine.image().history_floor()).unwrap().collect();
        for (index, entry) in encode_log(&log).iter().enumerate() {
            sets.extend(apply(&mut machine, index, entry).change_set);
        }
        let restored = restore(to_snapshot(&machine.image())).unwrap();
        for image in [machine.image(), restored.image()] {
            for from in 0..sets.len() {
                let history: Vec<_> = image.history(sets[from].revision).unwrap().collect();
                prop_assert_eq!(&history[..], &sets[from..]);
            }
        }
        // `floor` is the oldest revision whose changes are retained. A snapshot drops the changes before the
        // compact revision, and revision 1 has no changes, so `floor` is at most the compact revision or 2.
        let floor = restored.image().kv_history_floor();
        prop_assert!(floor.0 <= machine.image().kv_compacted().0.max(2));
        let kv_sets = |machine: &Machine| machine.image().kv_history(floor).unwrap().collect::<Vec<_>>();
        prop_assert_eq!(kv_sets(&restored), kv_sets(&machine));
    }

    #[test]
    fn duplicate_request_changes_no_row_and_gets_the_same_result(log in random_log()) {
        let mut machine = Machine::genesis();
        let mut index = 0;
        for (step, entry) in log.iter().zip(encode_log(&log)) {
            let first = apply(&mut machine, index, &entry);
            index += 1;
            let before = machine.image();
            // Skip an entry that evicted its own client, which no leader proposes.
            if step.request.is_none_or(|request| !before.is_registered(request.client)) {
                continue;
            }
            let again = apply(&mut machine, index, &entry);
            index += 1;
            prop_assert_eq!(again.outcome, first.outcome);
            prop_assert_eq!(coordinator_rows(&before), coordinator_rows(&machine.image()));
            prop_assert_eq!(kv_rows(&before), kv_rows(&machine.image()));
        }
    }

    #[test]
    fn every_uncompacted_revision_of_the_etcd_keys_can_be_read(log in random_log()) {
        let everything = |revision| KvRange {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            revision,
            ..KvRange::default()
        };
        let mut machine = Machine::genesis();
        let mut rows_by_revision = BTreeMap::new();
        for (index, entry) in encode_log(&log).iter().enumerate() {
            apply(&mut machine, index, entry);
            let image = machine.image();
            let rows = image.kv_range(&everything(0)).unwrap();
            prop_assert_eq!(rows.count as usize, kv_rows(&image).len());
            // The rows change only when the revision does.
            let before = rows_by_revision.insert(image.kv_revision().0, rows.clone());
            prop_assert!(before.is_none_or(|before| before == rows));
        }
        let restored = restore(to_snapshot(&machine.image())).unwrap();
        for image in [machine.image(), restored.image()] {
            for (revision, want) in rows_by_revision.range(image.kv_compacted().0..) {
                prop_assert_eq!(&image.kv_range(&everything(*revision)).unwrap(), want, "at {}", revision);
            }
            for revision in 1..image.kv_compacted().0 {
                prop_assert!(image.kv_range(&everything(revision)).is_err());
            }
        }
    }

    #[test]
    fn nothing_depends_on_how_much_compacted_history_is_freed(log in random_log(), step in 0..3_usize) {
        let (mut lazy, mut eager) = (Machine::genesis(), Machine::genesis());
        for (index, entry) in encode_log(&log).iter().enumerate() {
            prop_assert_eq!(apply(&mut lazy, index, entry), apply(&mut eager, index, entry));
            lazy.free_compacted(step);
            eager.free_compacted(usize::MAX);
            let (lazy, eager) = (lazy.image(), eager.image());
            prop_assert_eq!((lazy.digest(), lazy.counts()), (eager.digest(), eager.counts()));
            for revision in lazy.kv_compacted().0..=lazy.kv_revision().0 {
                let everything = KvRange {
                    key: Bytes::from_static(b"\0"),
                    range_end: Bytes::from_static(b"\0"),
                    revision,
                    ..KvRange::default()
                };
                prop_assert_eq!(lazy.kv_range(&everything), eager.kv_range(&everything));
            }
        }
        prop_assert_eq!(to_snapshot(&lazy.image()), to_snapshot(&eager.image()));
        let restored = restore(to_snapshot(&lazy.image())).unwrap();
        prop_assert_eq!(lazy.image().kv_bytes(), restored.image().kv_bytes());
    }

    #[test]
    fn etcd_keys_match_a_naive_model(
        commands in prop::collection::vec(prop_oneof![4 => kv_command(), 1 => kv_lease_command()], 1..60),
    ) {
        prop_assert_eq!(naive::check_kv(&commands), Ok(()));
    }

    #[test]
    fn catalog_matches_a_naive_model(commands in prop::collection::vec(catalog_command(), 1..80)) {
        prop_assert_eq!(naive::check_catalog(&commands), Ok(()));
    }

    #[test]
    fn truncated_reordered_or_corrupt_snapshot_is_rejected(
        log in random_log(),
        at in any::<prop::sample::Index>(),
        byte in any::<prop::sample::Index>(),
        bit in 0u8..8,
    ) {
        let whole = to_snapshot(&replay(&encode_log(&log)).image());
        let at = at.index(whole.len());
        let restored = |change: &dyn Fn(&mut Vec<Bytes>)| {
            let mut records = whole.clone();
            change(&mut records);
            restore(records)
        };
        prop_assert!(restored(&|_| ()).is_ok());
        prop_assert!(restored(&|records| records.truncate(at)).is_err());
        prop_assert!(restored(&|records| drop(records.remove(at))).is_err());
        prop_assert!(restored(&|records| records.insert(at, whole[at].clone())).is_err());
        prop_assert!(restored(&|records| records.push(whole[at].clone())).is_err());
        if at > 0 {
            prop_assert!(restored(&|records| records.swap(at - 1, at)).is_err());
        }
        let byte = byte.index(whole[at].len());
        let flip = |records: &mut Vec<Bytes>| {
            let mut corrupted = records[at].to_vec();
            corrupted[byte] ^= 1 << bit;
            records[at] = Bytes::from(corrupted);
        };
        prop_assert!(restored(&flip).is_err());
    }

    #[test]
    fn random_and_damaged_entries_never_panic(
        log in random_log(),
        noise in prop::collection::vec(any::<u8>(), 0..200),
        at in any::<prop::sample::Index>(),
        bit in 0u8..8,
    ) {
        let entries = encode_log(&log);
        let mut machine = replay(&entries);
        let mut index = entries.len() as u64;
        let mut corrupted = at.get(&entries).to_vec();
        let byte = at.index(corrupted.len());
        corrupted[byte] ^= 1 << bit;
        let mut enveloped = vec![1];
        enveloped.extend_from_slice(&noise);
        for entry in [noise, enveloped, corrupted] {
            if machine.apply(Index(index), &entry).is_ok() {
                index += 1;
            }
            let image = machine.image();
            prop_assert!(image.audit().is_ok());
            let again = restore(to_snapshot(&image));
            prop_assert!(again.is_ok(), "{again:?}");
        }
    }

    #[test]
    fn random_records_never_panic(noise in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..4)) {
        let records = noise.into_iter().map(|mut record| {
            record.insert(0, 1);
            Bytes::from(record)
        });
        prop_assert!(restore(records.collect()).is_err());
    }
}

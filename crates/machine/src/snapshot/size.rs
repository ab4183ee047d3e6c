//! Estimates the size of a snapshot from the state's running totals. A replica plans its disk space by it, so it errs
//! on the high side. No result, digest or snapshot depends on it.

use quorate_state::{Change, Keyspace, RowStorage};
use quorate_types::Revision;

use super::write::COMPACTED_REVISION_BYTES_MAX;
use crate::state::State;

/// The header and the trailer.
const FIXED_BYTES: u64 = 4 * 1024;
/// The tags and lengths of a row and its key.
const ROW_FRAMING_BYTES: u64 = 11;
const LEASE_ID_BYTES: u64 = 11;
/// A client, or a cached result without its contents.
const CLIENT_BYTES: u64 = 48;
/// The compacted revision can have a million changes, so only this many are summed.
const SAMPLED_CHANGES: usize = 256;

pub(crate) fn estimate(state: &State) -> u64 {
    let (kv, clients) = (&state.kv, &state.clients);
    let keys = keyspace(kv.rows(), kv.stored_history_bytes()) + kv.leased_key_count() as u64 * LEASE_ID_BYTES;
    let tables = table(&state.metadata().rows) + table(kv.leases()) + table(kv.auth_rows());
    let items = clients.len() + clients.evicted_count() + clients.result_count();
    let results = items as u64 * CLIENT_BYTES + clients.result_bytes() as u64;
    let bytes = keys + compacted_revision(state) + tables + results;
    // The framing of records and blocks, and the longer lengths of large values.
    FIXED_BYTES + bytes + bytes / 1024
}

fn table<S: RowStorage>(space: &Keyspace<S>) -> u64 {
    keyspace(space, space.history().bytes() as u64)
}

fn keyspace<S: RowStorage>(space: &Keyspace<S>, history_bytes: u64) -> u64 {
    // A change has up to two rows.
    let rows = space.row_count() + 2 * space.history().changes();
    space.bytes() + history_bytes + rows as u64 * row_overhead(space.revision())
}

/// A row has two revisions and a version, none of which is above the keyspace's `revision`.
fn row_overhead(revision: Revision) -> u64 {
    ROW_FRAMING_BYTES + 3 * (1 + prost::encoding::encoded_len_varint(revision.0) as u64)
}

fn compacted_revision(state: &State) -> u64 {
    let Some(set) = state.kv.compacted_set() else {
        return 0;
    };
    let change_bytes = |change: &Change| {
        let rows = [&change.before, &change.after].into_iter().flatten();
        change.key.len() + rows.map(|row| row.value.len()).sum::<usize>()
    };
    let sample = set.changes.iter().take(SAMPLED_CHANGES);
    let (count, sampled) = (set.changes.len() as u64, sample.len().max(1) as u64);
    let bytes = sample.map(change_bytes).sum::<usize>() as u64 * count / sampled;
    let bytes_max = COMPACTED_REVISION_BYTES_MAX as u64;
    match bytes > bytes_max {
        true => 0,
        false => bytes_max.min(bytes + 2 * count * row_overhead(set.revision)),
    }
}

#[cfg(test)]
mod tests {
    use quorate_kv::{KvCommand, KvDelete, KvOp, KvPut, KvTxn};
    use quorate_state::feature::FEATURE_LEVEL_MAX;
    use quorate_types::Index;

    use super::*;
    use crate::{Command, Machine};

    fn apply(machine: &mut Machine, command: Command) {
        let index = machine.image().applied_index().map_or(0, |last| last.0 + 1);
        let applied = machine.apply(Index(index), &command.encode(index, None));
        applied
            .expect("the next entry")
            .outcome
            .expect("an accepted command");
    }

    fn write(machine: &mut Machine, op: KvOp) {
        let txn = KvTxn {
            success: vec![op],
            ..KvTxn::default()
        };
        apply(machine, txn.into());
    }

    fn compact(machine: &mut Machine) {
        let revision = machine.image().state.kv.revision().0;
        apply(machine, Command::Kv(KvCommand::Compact { revision }));
    }

    fn assert_close(machine: &Machine, percent_max: u64, what: &str) {
        let records = machine.image().snapshot_records();
        let actual: u64 = records.map(|record| record.len() as u64).sum();
        let estimate = machine.estimated_snapshot_bytes();
        let allowed = actual..=actual * percent_max / 100 + FIXED_BYTES;
        assert!(allowed.contains(&estimate), "{what}: {estimate} for {actual}");
    }

    #[test]
    fn the_estimate_is_a_little_above_the_size() {
        for (name, keys, value_bytes) in [
            ("small rows", 1_000, 30),
            ("large rows", 20, 50_000),
            ("one key", 1, 5_000),
        ] {
            let mut machine = Machine::genesis();
            for level in 2..=FEATURE_LEVEL_MAX {
                apply(&mut machine, Command::RaiseFeatureLevel { level });
            }
            let put_all = |machine: &mut Machine| {
                for number in 0..keys.max(20) {
                    let put = KvPut {
                        key: format!("/items/{:08}", number % keys).into(),
                        value: vec![b'v'; value_bytes].into(),
                        ..KvPut::default()
                    };
                    write(machine, KvOp::Put(put));
                }
            };
            put_all(&mut machine);
            assert_close(&machine, 125, &format!("{name}, created"));
            compact(&mut machine);
            assert_close(&machine, 110, &format!("{name}, compacted"));
            put_all(&mut machine);
            assert_close(&machine, 110, &format!("{name}, overwritten"));
            compact(&mut machine);
            let delete = KvDelete {
                key: "/".into(),
                range_end: "0".into(),
                prev_kv: false,
            };
            write(&mut machine, KvOp::Delete(delete));
            assert_close(&machine, 150, &format!("{name}, deleted"));
            compact(&mut machine);
            assert_close(&machine, 150, &format!("{name}, deleted and compacted"));
        }
    }
}

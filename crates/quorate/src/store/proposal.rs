//! Converts a [`Transaction`] to the command that checks its reads and applies its writes.

use quorate_coordinator::{PoolChange, PoolCommand};
use quorate_machine::{CheckedTxn, Command, RangeRead};

use super::error::StoreError;
use super::pending::{KeyRange, PendingState, Writes};
use super::transaction::{Changes, Transaction};
use super::txn::{as_root, check_key, write_op};

/// Roughly what a row takes beside its key and value, so that many small rows do not pass for less than a large one.
const ROW_OVERHEAD_BYTES: usize = 64;

pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) writes: Writes,
    /// The approximate size of the command.
    pub(crate) bytes: usize,
    pub(crate) growth: Growth,
}

/// What a transaction adds, which decides whether a full store accepts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    Nothing,
    /// Counts against the memory limit, but not against the quota: items of pools, or updates that go with a deletion.
    MemoryOnly,
    /// May exceed the quota by a tenth: updates, or new rows that go with a deletion.
    Updates,
    NewRows,
}

impl Proposal {
    pub(crate) fn new(tx: Transaction<'_>) -> Result<Self, StoreError> {
        tx.check_size()?;
        let (before, growth) = (tx.before, growth(tx.before, &tx.changes));
        let Changes {
            mut writes,
            items,
            owners,
            response,
            error,
            ..
        } = tx.changes;
        if let Some(error) = error {
            return Err(error);
        }
        writes.extend(response);
        writes.keys().try_for_each(|key| check_key(key))?;
        let reads = tx.reads.into_inner().into_ranges();
        let ops = writes
            .iter()
            .map(|(key, row)| write_op(key.clone().into(), row.as_ref().map(|row| row.value.clone())));
        let command = as_root(Command::CheckedTxn(CheckedTxn {
            reads: reads.iter().map(|keys| range_read(before, keys)).collect(),
            writes: ops.collect(),
            items,
            owners,
        }));
        Ok(Self {
            bytes: command.encode(0, None).len(),
            command,
            writes,
            growth,
        })
    }
}

impl Transaction<'_> {
    /// Whether this deletes something, and is accepted however full the store is.
    pub(crate) fn frees_space(&self) -> bool {
        let deletes_item = self.changes.items.iter().any(|item| !item.grows_state());
        (deletes_item || effect(self.before, &self.changes.writes).deletes)
            && matches!(
                growth(self.before, &self.changes),
                Growth::Nothing | Growth::MemoryOnly
            )
    }
}

fn range_read(before: &PendingState, keys: &KeyRange) -> RangeRead {
    RangeRead::new(
        &keys.start,
        &keys.end,
        before.rows(keys).map(|(key, row)| (key, &row.value[..])),
    )
}

/// What the writes of a transaction do to the rows before it.
#[derive(Default)]
struct Effect {
    creates: bool,
    updates: bool,
    deletes: bool,
    bytes_before: usize,
    bytes_after: usize,
}

fn effect(before: &PendingState, writes: &Writes) -> Effect {
    let mut effect = Effect::default();
    for (key, row) in writes {
        let size = |value: &[u8]| ROW_OVERHEAD_BYTES + key.len() + value.len();
        let old = before
            .rows(&KeyRange::of(key))
            .next()
            .map(|(_, row)| size(&row.value));
        let new = row.as_ref().map(|row| size(&row.value));
        match (old, new) {
            (None, Some(_)) => effect.creates = true,
            (Some(_), Some(_)) => effect.updates = true,
            (Some(_), None) => effect.deletes = true,
            (None, None) => {}
        }
        effect.bytes_before += old.unwrap_or(0);
        effect.bytes_after += new.unwrap_or(0);
    }
    effect
}

fn growth(before: &PendingState, changes: &Changes) -> Growth {
    let takes_space = |item: &PoolCommand| match &item.change {
        PoolChange::Put { key, payload, .. } => {
            let stored = before.snapshot.pool(&item.pool).and_then(|pool| pool.item(key));
            stored.is_none_or(|stored| stored.payload.len() < payload.len())
        }
        PoolChange::SetValue { key, value } => {
            let pool = before.snapshot.pool(&item.pool);
            let stored = pool.and_then(|pool| Some(pool.item_value(pool.work_of(key)?)));
            stored.unwrap_or_default().len() < value.len()
        }
        _ => false,
    };
    // A call that deletes must work in a full store, although its response takes some space.
    let only_responds = changes.response.is_some()
        && changes.writes.is_empty()
        && changes.items.iter().all(PoolCommand::grows_state);
    let of_items = if changes.items.iter().any(takes_space) {
        Growth::MemoryOnly
    } else {
        Growth::Nothing
    };
    let rows = effect(before, &changes.writes);
    if rows.deletes {
        if rows.bytes_after < rows.bytes_before {
            of_items
        } else if rows.creates {
            Growth::Updates
        } else {
            Growth::MemoryOnly
        }
    } else if rows.creates {
        Growth::NewRows
    } else if rows.updates || only_responds {
        Growth::Updates
    } else {
        of_items
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::Machine;
    use quorate_state::feature::FEATURE_LEVEL_MAX;
    use quorate_types::Index;

    use super::*;
    use crate::store::swap::{Swap, swap_command};
    use crate::store::table::Table;
    use crate::store::txn::{OPERATIONS_MAX, check_applied};

    const ROWS: Table<u64> = Table::new("rows");

    fn apply(machine: &mut Machine, command: &Command) -> Result<(), StoreError> {
        let index = Index(machine.image().applied_index().unwrap().0 + 1);
        check_applied(machine.apply(index, &command.encode(1, None)).unwrap().outcome)
    }

    /// Has the rows b, d and f.
    fn start() -> (Machine, PendingState) {
        let (mut machine, level) = (Machine::genesis(), FEATURE_LEVEL_MAX);
        machine
            .apply(Index(0), &Command::RaiseFeatureLevel { level }.encode(1, None))
            .unwrap();
        let rows = ["b", "d", "f"].map(|key| Swap::put(ROWS, key, None, &1).unwrap());
        apply(&mut machine, &swap_command(rows.into())).unwrap();
        let (snapshot, writes) = (machine.image(), Writes::new());
        (machine, PendingState { snapshot, writes })
    }

    fn propose(before: &PendingState, body: impl FnOnce(&mut Transaction<'_>)) -> Proposal {
        let mut tx = Transaction::new(before, 0..0);
        body(&mut tx);
        Proposal::new(tx).unwrap()
    }

    /// Each read, with the keys that it depends on.
    const READS: [(fn(&mut Transaction<'_>), &str); 9] = [
        (|tx| _ = tx.get(ROWS, "b"), "b"),
        (|tx| _ = tx.get(ROWS, "c"), "c"),
        (|tx| _ = tx.range(ROWS, ..).count(), "abcdefg"),
        (|tx| _ = tx.range(ROWS, "c".."f").count(), "cde"),
        (|tx| _ = tx.range(ROWS, "c"..="f").count(), "cdef"),
        (|tx| _ = tx.range(ROWS, "f".."c").count(), ""),
        (|tx| _ = tx.range(ROWS, ..).take(2).count(), "abcd"),
        (|tx| _ = tx.range(ROWS, "e"..).take(2).count(), "efg"),
        (|tx| _ = tx.prefix(ROWS, "e").count(), "e"),
    ];

    /// Calls `check` for each read, with each put or delete, and whether the read depends on it.
    fn for_each_case(check: impl Fn(fn(&mut Transaction<'_>), &dyn Fn(&mut Transaction<'_>), bool)) {
        for (read, keys) in READS {
            for key in ["a", "b", "c", "d", "e", "f", "g"] {
                println!("a read of {keys:?}, a write of {key}");
                check(read, &|tx| tx.put(ROWS, key, &2), keys.contains(key));
                check(
                    read,
                    &|tx| tx.delete(ROWS, key),
                    keys.contains(key) && "bdf".contains(key),
                );
            }
        }
    }

    #[test]
    fn a_write_conflicts_exactly_with_the_reads_that_cover_it() {
        for_each_case(|read, write, depends| {
            let (mut machine, before) = start();
            apply(&mut machine, &propose(&before, write).command).unwrap();
            let result = apply(&mut machine, &propose(&before, read).command);
            assert_eq!(result.err(), depends.then_some(StoreError::Conflict));
        });
    }

    #[test]
    fn a_read_of_a_pending_write_holds_only_after_that_write() {
        for_each_case(|read, write, depends| {
            let (mut machine, mut before) = start();
            let first = propose(&before, write);
            before.writes = first.writes;
            let second = propose(&before, read).command;
            assert_eq!(
                apply(&mut machine, &second).err(),
                depends.then_some(StoreError::Conflict)
            );
            apply(&mut machine, &first.command).unwrap();
            apply(&mut machine, &second).unwrap();
        });
    }

    #[test]
    fn repeated_and_overlapping_reads_cost_as_much_as_one() {
        let (_, before) = start();
        let once = propose(&before, |tx| _ = tx.range(ROWS, ..).count());
        let often = propose(&before, |tx| READS.iter().for_each(|(read, _)| read(tx)));
        assert_eq!(often.command, once.command);
    }

    #[test]
    fn a_transaction_stops_growing_at_its_limit_and_fails_even_if_the_closure_goes_on() {
        let steps: [fn(&mut Transaction<'_>, &str); 7] = [
            |tx, key| _ = tx.get(ROWS, key),
            |tx, key| _ = tx.prefix(ROWS, key).count(),
            |tx, key| tx.put(ROWS, key, &1),
            |tx, key| tx.delete(ROWS, key),
            |tx, key| tx.delete_item("pool", key),
            |tx, key| tx.set_item_value("pool", key, b"v"),
            |tx, key| tx.require_owner("pool", key, 1),
        ];
        let (_, before) = start();
        for step in steps {
            let mut tx = Transaction::new(&before, 0..0);
            (0..OPERATIONS_MAX).for_each(|key| step(&mut tx, &format!("{key:05}")));
            assert_eq!(tx.check_size(), Ok(()));
            ["x", "y", "z"].into_iter().for_each(|key| step(&mut tx, key));
            assert!(tx.range(ROWS, ..).map(|row| row.is_err()).eq([true]));
            let Changes {
                writes,
                items,
                owners,
                ..
            } = &tx.changes;
            let recorded = tx.reads.borrow().len() + writes.len() + items.len() + owners.len();
            assert_eq!(recorded, OPERATIONS_MAX + 1);
            assert!(matches!(Proposal::new(tx), Err(StoreError::Invalid(_))));
        }
    }

    #[test]
    fn a_removal_counts_by_what_it_leaves() {
        let (_, before) = start();
        for (deleted, written, want) in [
            ("b d", "event", Growth::Nothing),
            ("b", "d", Growth::Nothing),
            ("b", "c", Growth::Updates),
            ("b", "event index", Growth::Updates),
            ("b", "b", Growth::Updates),
            ("absent missing", "c", Growth::NewRows),
        ] {
            let proposal = propose(&before, |tx| {
                deleted.split(' ').for_each(|key| tx.delete(ROWS, key));
                written.split(' ').for_each(|key| tx.put(ROWS, key, &1));
            });
            assert_eq!(proposal.growth, want, "delete {deleted}, put {written}");
        }
    }
}

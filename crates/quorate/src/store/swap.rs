//! Compare-and-swap, with which any replica writes Quorate's own rows.
//!
//! A swap is not bound to a term. But it always depends on the revision of its own row, so a late one, such as a
//! deposed leader's, overwrites nothing that its writer has not seen.

use std::pin::pin;

use bytes::Bytes;
use quorate_kv::{KvCompare, KvOperand, KvRelation, KvTxn};
use quorate_machine::Command;
use tokio::time::Instant;

use super::error::StoreError;
use super::handle::{KeyStore, TIMEOUT};
use super::table::{Row, Table};
use super::txn::{as_root, check_applied, write_op};
use crate::cancellation::uninterrupted;
use crate::yielding::yield_before_error;

/// A write that applies only if its row is still as it was read.
pub(crate) struct Swap {
    key: Bytes,
    /// 0 if the row was absent.
    revision: u64,
    value: Option<Bytes>,
}

impl Swap {
    /// `old` is what a read of `key` has returned.
    pub(crate) fn put<T>(
        table: Table<T>,
        key: &str,
        old: Option<&Row<T>>,
        value: &T,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            key: table.stored_key(key).into(),
            revision: old.map_or(0, |row| row.revision),
            value: Some(table.encode(key, value)?.into()),
        })
    }

    pub(super) fn delete<T>(table: Table<T>, old: &Row<T>) -> Self {
        Self {
            key: table.stored_key(&old.key).into(),
            revision: old.revision,
            value: None,
        }
    }
}

/// The command that applies all of `swaps`, or none.
pub(super) fn swap_command(swaps: Vec<Swap>) -> Command {
    let mut txn = KvTxn::default();
    for swap in swaps {
        txn.compares.push(KvCompare {
            key: swap.key.clone(),
            range_end: Bytes::new(),
            relation: KvRelation::Equal,
            operand: KvOperand::Mod(swap.revision.cast_signed()),
        });
        txn.success.push(write_op(swap.key, swap.value));
    }
    as_root(txn.into())
}

impl KeyStore {
    /// Commits `swaps` through whichever replica leads. Fails with [`StoreError::Conflict`] if a row has changed.
    pub(super) async fn swap(&self, swaps: Vec<Swap>) -> Result<(), StoreError> {
        let commit = pin!(async {
            if swaps.iter().any(|swap| swap.value.is_some()) {
                self.check_space(|| swaps.iter().any(|swap| swap.revision == 0))?;
            }
            self.permission(None).await?;
            let proposed = Box::pin(
                self.replica
                    .propose_anywhere(swap_command(swaps), Instant::now() + TIMEOUT),
            );
            let (outcome, _) = uninterrupted(proposed).await.map_err(StoreError::unavailable)?;
            check_applied(outcome)
        });
        yield_before_error(commit).await
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::Machine;
    use quorate_state::feature::CHECKED_TXNS;
    use quorate_types::Index;

    use super::*;
    use crate::store::snapshot::Snapshot;

    const ROWS: Table<u64> = Table::new("rows");

    #[test]
    fn a_late_swap_changes_no_row_that_was_written_after_its_read() {
        let mut machine = Machine::genesis();
        let raise = Command::RaiseFeatureLevel { level: CHECKED_TXNS };
        machine.apply(Index(0), &raise.encode(1, None)).unwrap();
        let mut apply = |swap| {
            let index = Index(machine.image().applied_index().unwrap().0 + 1);
            let applied = machine.apply(index, &swap_command(vec![swap]).encode(1, None));
            let result = check_applied(applied.unwrap().outcome);
            (result, Snapshot(machine.image()).get(ROWS, "a").unwrap())
        };
        let put = |old: Option<&Row<u64>>, value| Swap::put(ROWS, "a", old, &value).unwrap();

        let first = apply(put(None, 1)).1.unwrap();
        let second = apply(put(Some(&first), 2)).1.unwrap();
        assert_eq!(second.value, 2);
        for late in [put(None, 3), put(Some(&first), 3), Swap::delete(ROWS, &first)] {
            assert_eq!(apply(late), (Err(StoreError::Conflict), Some(second.clone())));
        }
        assert_eq!(apply(Swap::delete(ROWS, &second)), (Ok(()), None));
    }
}

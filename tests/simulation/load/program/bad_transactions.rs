//! Transactions that are slow, endless or no longer polled, beside appends whose ids must commit in order.
//!
//! A closure advances only the system's clock, by which its budget is measured. No task runs meanwhile, so a
//! closure cannot be stuck here.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::{LeaderGuard, Snapshot, StoreError, Table, TaskError, Transaction};
use quorate_host::entropy;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::load::{CALL_TIMEOUT, random_ms, recovery_deadline};
use crate::oracle::Oracle;
use crate::phases::{self, now};

pub(super) const BUDGET: Duration = Duration::from_millis(40);
/// By id. No append reads a row, so no conflict puts them in order.
const EVENTS: Table<()> = Table::new("events");
/// Only closures that exceed their budget write here.
const DISCARDED: Table<()> = Table::new("discarded");
/// An abandoned transaction is polled again after this many rounds.
const ROUNDS_ABANDONED: usize = 3;

pub(super) fn be_slow() {
    clock::block_for(BUDGET / 4);
}

/// Returns the error of the first read that fails.
pub(super) fn read_for_ever(tx: &mut Transaction<'_>) -> StoreError {
    tx.put(DISCARDED, "row", &());
    loop {
        be_slow();
        if let Err(error) = tx.get(EVENTS, "") {
            return error;
        }
    }
}

/// Thousands of `unused_ids` make the transaction wait for a reservation, at the head of the queue.
fn append(tx: &mut Transaction<'_>, unused_ids: u64) -> Result<(), StoreError> {
    be_slow();
    (0..unused_ids).try_for_each(|_| tx.id().map(drop))?;
    tx.put(EVENTS, &format!("{:020}", tx.id()?), &());
    Ok(())
}

pub(super) async fn lead(leader: LeaderGuard, oracle: Oracle) -> Result<(), TaskError> {
    let mut abandoned = VecDeque::new();
    while now() < phases::load_end() {
        let must_succeed = now() >= recovery_deadline();
        for unused_ids in [entropy::random_u64() % 4_000, 0] {
            let mut future = Box::pin(leader.transact(move |tx| append(tx, unused_ids)));
            if future.as_mut().now_or_never().is_none() {
                abandoned.push_back(future);
            }
        }
        let due = abandoned.len().saturating_sub(2 * ROUNDS_ABANDONED);
        let resumed = join_all(abandoned.drain(..due));
        let slow = join_all((0..3).map(|_| async {
            sleep(random_ms(0, 100)).await;
            timeout(CALL_TIMEOUT / 4, leader.transact(|tx| append(tx, 0))).await
        }));
        let over_budget = leader.transact(|tx| Ok(read_for_ever(tx)));
        let (slow, over_budget, _) = tokio::join!(slow, over_budget, timeout(random_ms(0, 100), resumed));

        let is_right = slow.iter().all(|result| matches!(result, Ok(Ok(()))))
            && matches!(over_budget, Err(StoreError::OverBudget { .. }));
        if over_budget.is_ok() || (must_succeed && leader.is_valid() && !is_right) {
            oracle.violation(format!(
                "slow transactions returned {slow:?}, and an endless one {over_budget:?}"
            ));
        }
        sleep(random_ms(1, 1_000)).await;
    }
    Ok(())
}

pub(super) fn check(snapshot: &Snapshot) -> Result<(), String> {
    if snapshot.range(DISCARDED, ..).next().is_some() {
        return Err("a closure has committed although it exceeded its budget".to_owned());
    }
    if !snapshot
        .range(EVENTS, ..)
        .flatten()
        .is_sorted_by_key(|row| row.revision)
    {
        return Err("an id has committed after a higher one".to_owned());
    }
    Ok(())
}

//! A program that writes as the leader, and goes on trying after it has been deposed.

use std::cell::RefCell;
use std::time::Duration;

use quorate::{Coordinator, LeaderGuard, StoreError, Table, unstable};
use quorate_kv::{KvOp, KvPut, KvTxn};
use tokio::time::{Instant, sleep};

use super::{now, random_ms, recovery_deadline};
use crate::oracle::Oracle;
use crate::phases;

/// One row for each term that has written, so the rows' revisions show the order of the terms' last writes.
const TERMS: Table<u64> = Table::new("terms");

/// Writes until the workload ends, and never returns.
pub(crate) async fn leader_writes(name: &str, coordinator: &Coordinator, oracle: &Oracle) {
    let guards = RefCell::new(Vec::<LeaderGuard>::new());
    let collect = coordinator.while_leader(|guard| async { guards.borrow_mut().push(guard) });
    let write = async {
        while now() < phases::load_end() {
            sleep(random_ms(1, 400)).await;
            let latest = Vec::from_iter(guards.borrow().iter().rev().take(2).cloned());
            for guard in latest {
                let must_succeed = now() >= recovery_deadline();
                let result = write_in_term(coordinator, &guard).await;
                if let Err(error) = result
                    && must_succeed
                    && guard.is_valid()
                {
                    oracle.violation(format!(
                        "{name}: a leader's write failed long after the faults: {error}"
                    ));
                }
            }
            if let Ok(Some(term)) = late_term(coordinator) {
                oracle.violation(format!(
                    "{name}: the leader of term {term} wrote after its successor"
                ));
            }
        }
        std::future::pending::<()>().await;
    };
    tokio::join!(collect, write);
}

/// Proposes as `transact` does, but without its local check of the term, which would hide a fault in Raft's.
async fn write_in_term(coordinator: &Coordinator, guard: &LeaderGuard) -> Result<(), String> {
    let put = KvPut {
        key: format!("/tables/terms/{:020}", guard.token()).into(),
        value: guard.token().to_string().into(),
        ..KvPut::default()
    };
    let command = KvTxn {
        success: vec![KvOp::Put(put)],
        ..KvTxn::default()
    }
    .into();
    let deadline = Instant::now() + Duration::from_secs(10);
    let proposed = unstable::replica(coordinator).propose_in_term(&command, guard.term(), false, deadline);
    let outcome = proposed.await.map_err(|why| why.to_string())?.outcome;
    outcome.map(drop).map_err(|why| why.to_string())
}

fn late_term(coordinator: &Coordinator) -> Result<Option<u64>, StoreError> {
    let rows: Vec<_> = coordinator
        .store()
        .read_local()?
        .range(TERMS, ..)
        .collect::<Result<_, _>>()?;
    Ok(rows
        .windows(2)
        .find(|pair| pair[0].revision > pair[1].revision)
        .map(|pair| pair[0].value))
}

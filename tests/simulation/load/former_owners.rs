//! Leader tasks that read the reports of the [pools](super::pools), and write under present and former tokens.

use quorate::{Builder, LeaderGuard, StoreError, Table, TaskError};
use quorate_host::entropy;
use tokio::time::sleep;

use super::pools::{ITEMS, POOLS};
use super::{ClientContext, random_ms};
use crate::oracle::Oracle;
use crate::owners::check_accepted;
use crate::phases::{self, now};

/// For each item, the token that a transaction has ended by deleting the item and putting it again.
const RECREATED: Table<u64> = Table::new("recreated");
/// For each item, a random number from the last checked write.
const WRITTEN: Table<u64> = Table::new("written");
const RECREATE_ONE_IN: u64 = 8;

pub(super) fn configure(builder: Builder, oracle: &Oracle) -> Builder {
    let (reads, writes) = (oracle.clone(), oracle.clone());
    builder
        .leader_task(move |leader| read_reports(leader, reads.clone()))
        .leader_task(move |leader| write_as_owners(leader, writes.clone()))
}

/// Fails a run in which one of the checks had nothing to check.
pub(super) fn check_coverage(context: &ClientContext) {
    let counts = context.oracle.invariants(|checks| {
        let owners = &checks.owners;
        [owners.reports, owners.accepted_writes, owners.rejected_writes]
    });
    let [reports, accepted, rejected] = counts;
    let summary =
        format!("{reports} reports were read, {accepted} owners' writes accepted and {rejected} rejected");
    context.trace(&summary);
    if counts.contains(&0) {
        context.violation(format!("{summary}: the run tested too little"));
    }
}

async fn read_reports(leader: LeaderGuard, oracle: Oracle) -> Result<(), TaskError> {
    while now() < phases::load_end() {
        sleep(random_ms(20, 120)).await;
        let ids = POOLS.map(|pool| (0..ITEMS).map(move |key| format!("{pool}/{key}")));
        let ended = Vec::from_iter(ids.into_iter().flatten().map(|id| {
            let last_former = oracle.invariants(|checks| checks.owners.last_former(&id));
            (id, last_former)
        }));
        // Reports are read locally, so this replica must first have applied what was known before.
        if leader.store().read().await.is_err() {
            continue;
        }
        for (id, last_former) in ended {
            oracle.check(check_report(&leader, &oracle, &id, last_former));
        }
    }
    Ok(())
}

fn check_report(leader: &LeaderGuard, oracle: &Oracle, id: &str, last_former: u64) -> Result<(), String> {
    let (pool, key) = id.split_once('/').expect("an id names its pool");
    let reports = leader.reports(pool, key).unwrap_or_default();
    let Some(Some(report)) = reports.get(key) else {
        return Ok(());
    };
    oracle.invariants(|checks| checks.owners.reports += 1);
    let sender = u64::from_be_bytes(report.data[..].try_into().expect("a handler reports its token"));
    check_accepted("report", id, sender, last_former)?;
    if sender != report.token {
        return Err(format!(
            "{id}: the report of token {sender} is shown for {}",
            report.token
        ));
    }
    Ok(())
}

async fn write_as_owners(leader: LeaderGuard, oracle: Oracle) -> Result<(), TaskError> {
    while now() < phases::load_end() {
        sleep(random_ms(50, 400)).await;
        let pool = POOLS[entropy::random_u64() as usize % POOLS.len()];
        let key = (entropy::random_u64() % ITEMS).to_string();
        let id = format!("{pool}/{key}");
        let tokens = oracle.invariants(|checks| Vec::from_iter(checks.owners.tokens(&id).take(2)));
        let Some(&newest) = tokens.first() else {
            continue;
        };
        // The write follows a recreation that is still in flight, so only a check in the commit can reject it.
        let recreation = async {
            if now() < phases::faults_end() && entropy::random_u64().is_multiple_of(RECREATE_ONE_IN) {
                _ = recreate(&leader, pool, &key, newest).await;
            }
        };
        let writes = async {
            for &token in &tokens {
                write(&leader, &oracle, pool, &key, token).await;
            }
        };
        tokio::join!(recreation, writes);
    }
    Ok(())
}

async fn recreate(leader: &LeaderGuard, pool: &str, key: &str, token: u64) -> Result<(), StoreError> {
    let delete = leader.transact(|tx| {
        tx.delete_item(pool, key);
        tx.put(RECREATED, &format!("{pool}/{key}"), &token);
        Ok(())
    });
    let put = leader.transact(|tx| {
        tx.put_item(pool, key, &[0], 1);
        Ok(())
    });
    let (deleted, put) = tokio::join!(delete, put);
    deleted.and(put)
}

async fn write(leader: &LeaderGuard, oracle: &Oracle, pool: &str, key: &str, token: u64) {
    let (id, attempt) = (format!("{pool}/{key}"), entropy::random_u64());
    let last_former = oracle.invariants(|checks| checks.owners.last_former(&id));
    let write = leader.transact(|tx| {
        tx.require_owner(pool, key, token);
        tx.put(WRITTEN, &id, &attempt);
        tx.get(RECREATED, &id)
    });
    match write.await {
        Ok(recreated) => {
            oracle.invariants(|checks| checks.owners.accepted_writes += 1);
            let last_former = last_former.max(recreated.unwrap_or(0));
            oracle.check(check_accepted("write", &id, token, last_former));
        }
        Err(StoreError::NotOwner { .. }) => {
            oracle.invariants(|checks| checks.owners.rejected_writes += 1);
            let row = leader
                .store()
                .read_local()
                .and_then(|snapshot| snapshot.get(WRITTEN, &id));
            if row.is_ok_and(|row| row.is_some_and(|row| row.value == attempt)) {
                oracle.violation(format!("a former owner's write was rejected, but applied: {id}"));
            }
        }
        Err(_) => {}
    }
}

//! What the program runs on a replica: its leader task, a writer that bypasses `transact`, and the checks.

use quorate::unstable::replica_of_store;
use quorate::{Builder, KeyStore, LeaderGuard, TaskError, View};
use quorate_host::entropy;
use tokio::time::{Instant, sleep, timeout};

use super::bad_transactions;
use super::service::ProgramService;
use super::tables::{self, Rows};
use crate::clock;
use crate::load::{CALL_TIMEOUT, former_owners, random_ms, recovery_deadline};
use crate::oracle::Oracle;
use crate::phases::{self, now};

#[derive(Clone)]
pub(crate) struct Program {
    view: View<Rows>,
    oracle: Oracle,
}

impl Program {
    pub(crate) fn new(oracle: Oracle) -> Self {
        Self {
            view: Rows::view().without_thread(),
            oracle,
        }
    }

    pub(crate) fn configure(&self, builder: Builder) -> Builder {
        let (program, oracle) = (self.clone(), self.oracle.clone());
        former_owners::configure(builder, &self.oracle)
            .view(&self.view)
            .transaction_budget(bad_transactions::BUDGET)
            .leader_service(ProgramService)
            .leader_task(move |leader| clock::allow_blocking(bad_transactions::lead(leader, oracle.clone())))
            .leader_task(move |leader| program.clone().lead(leader))
    }

    /// Races two transactions with an etcd transaction, and abandons the first of them.
    async fn lead(self, leader: LeaderGuard) -> Result<(), TaskError> {
        let change = || {
            let random = entropy::random_u64();
            leader.transact(move |tx| tables::change(tx, random))
        };
        while now() < phases::load_end() {
            let must_succeed = now() >= recovery_deadline();
            let plain = tables::outside_write(&leader.store().read_local()?)
                .unwrap_or_default()
                .into();
            let deadline = Instant::now() + CALL_TIMEOUT;
            let outside =
                replica_of_store(leader.store()).propose_in_term(&plain, leader.term(), false, deadline);
            match tokio::join!(outside, timeout(random_ms(0, 20), change()), change()).2 {
                Ok(position) if self.view.read(Rows::count).await < position && leader.is_valid() => {
                    self.oracle
                        .violation("the leader's view lacks its own transaction");
                }
                Err(error) if must_succeed && leader.is_valid() => {
                    self.oracle
                        .violation(format!("a transaction failed long after the faults: {error}"));
                }
                _ => {}
            }
            sleep(random_ms(1, 1_000)).await;
        }
        Ok(())
    }

    /// Never returns.
    pub(crate) async fn write_and_check(&self, store: KeyStore) {
        let write = async {
            while now() < phases::load_end() {
                if let Some(txn) = store
                    .read_local()
                    .ok()
                    .and_then(|snapshot| tables::outside_write(&snapshot))
                {
                    // Its conditions keep the invariants, whatever its outcome.
                    let deadline = Instant::now() + CALL_TIMEOUT;
                    let _ = replica_of_store(&store)
                        .propose_anywhere(txn.into(), deadline)
                        .await;
                }
                sleep(random_ms(1, 1_500)).await;
                if let Ok(snapshot) = store.read_local() {
                    self.oracle.check(bad_transactions::check(&snapshot));
                }
            }
        };
        let check = async {
            let mut earlier = None;
            loop {
                sleep(random_ms(20, 80)).await;
                let viewed = self.view.read(Rows::clone).await;
                let Ok(snapshot) = store.read_local() else {
                    continue;
                };
                let stored = Rows::of(&snapshot);
                self.oracle.check(stored.check().and(viewed.check()));
                if earlier.replace(snapshot.revision()) == Some(snapshot.revision()) && viewed != stored {
                    self.oracle
                        .violation(format!("a view has {viewed:?}, but the tables have {stored:?}"));
                }
            }
        };
        tokio::join!(write, check);
    }
}

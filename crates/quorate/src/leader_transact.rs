//! Runs the closure of a transaction until its reads hold at its commit.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use futures_util::FutureExt;
use quorate_host::BoxFuture;
use quorate_types::limits::IDS_PER_REQUEST_MAX;
use tokio::sync::{MutexGuard, oneshot};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep_until};

use crate::cancellation::uninterrupted;
use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::handle::TIMEOUT;
use crate::store::pipeline::{Chain, Pipeline};
use crate::store::proposal::{Growth, Proposal};
use crate::store::transaction::Transaction;
use crate::store::txn::revision_of;

const IDS_PER_RESERVATION: u64 = 4_096;
/// After these, a closure reads only committed rows, so that the failing commits of others cannot starve it.
const OVERLAPPING_RUNS_MAX: u32 = 2;

/// Is called if the writes have been committed, or may be. It is kept until that is decided.
pub(crate) type OnCommit = Arc<dyn Fn() + Send + Sync>;

/// Returns whether its writes are to be committed.
type Body<'a> = &'a mut (dyn FnMut(&mut Transaction<'_>) -> bool + Send);

impl LeaderGuard {
    /// Runs `body` as a serializable transaction, which commits in this term or not at all. It needs no condition,
    /// lock or retry loop, even if other code or `etcdctl` writes the same rows.
    ///
    /// - The leader runs one closure at a time, so a closure must not block. Their commits overlap.
    /// - The closure may run several times, so it must have no effects outside `tx`. Only its last result counts.
    /// - An error or a panic discards the writes. Like any result, it reaches the caller only after the cluster has
    ///   confirmed everything that the closure read.
    ///
    /// Afterwards the views have the writes. It fails with [`StoreError::Conflict`] only if other kinds of writes
    /// keep changing what the closure reads for ten seconds. If the future is dropped, the transaction may still commit.
    ///
    /// ```no_run
    /// const COUNTERS: quorate::Table<u64> = quorate::Table::new("counters");
    /// # async fn example(leader: quorate::LeaderGuard) -> Result<u64, quorate::StoreError> {
    /// leader.transact(|tx| {
    ///     let count = tx.get(COUNTERS, "visits")?.unwrap_or(0) + 1;
    ///     tx.put(COUNTERS, "visits", &count);
    ///     Ok(count)
    /// }).await
    /// # }
    /// ```
    pub async fn transact<T: Send>(
        &self,
        body: impl FnMut(&mut Transaction<'_>) -> Result<T, StoreError> + Send,
    ) -> Result<T, StoreError> {
        self.transact_with(body, None).await
    }

    /// Like [`Self::transact`], for a closure with an error type of its own.
    pub async fn try_transact<T: Send, E: From<StoreError> + Send>(
        &self,
        body: impl FnMut(&mut Transaction<'_>) -> Result<T, E> + Send,
    ) -> Result<T, E> {
        self.transact_with(body, None).await
    }

    pub(crate) async fn transact_with<T: Send, E: From<StoreError> + Send>(
        &self,
        mut body: impl FnMut(&mut Transaction<'_>) -> Result<T, E> + Send,
        on_commit: Option<OnCommit>,
    ) -> Result<T, E> {
        let mut last = None;
        let mut run = |tx: &mut Transaction<'_>| {
            last = Some(catch_unwind(AssertUnwindSafe(|| body(tx))));
            matches!(last, Some(Ok(Ok(_))))
        };
        self.run_until_confirmed(&mut run, on_commit).await?;
        last.expect("the closure has run")
            .unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn run_until_confirmed<'a>(
        &'a self,
        body: Body<'a>,
        on_commit: Option<OnCommit>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let deadline = Instant::now() + TIMEOUT;
            let (mut conflicts, mut was_rejected) = (0, false);
            loop {
                let may_join = !was_rejected && conflicts < OVERLAPPING_RUNS_MAX;
                let run = tokio::select! {
                    biased;
                    () = self.lost() => return Err(StoreError::NotLeader),
                    run = self.run_in_order(body, may_join) => run?,
                    () = sleep_until(Instant::now() + TIMEOUT) => {
                        return Err(StoreError::Unavailable("the transactions before this one took too long".to_owned()));
                    }
                };
                let has_joined = run.has_joined;
                if was_rejected {
                    // It will probably be rejected again, so no other closure should read its writes.
                    run.chain.close();
                }
                let committed = async {
                    self.start_commit(run, on_commit.as_ref())?
                        .await
                        .unwrap_or(Err(StoreError::OutcomeUnknown))?;
                    // The outcome stands even if the term ends meanwhile.
                    let _ = self.wait_for_views().await;
                    Ok(())
                };
                match uninterrupted(committed).await {
                    Err(StoreError::Conflict) if Instant::now() < deadline || has_joined => conflicts += 1,
                    // The reads were not checked, so the cause may be a write that never commits.
                    Err(StoreError::Invalid(_) | StoreError::Full(_) | StoreError::Unavailable(_))
                        if has_joined =>
                    {
                        was_rejected = true
                    }
                    result => return result,
                }
            }
        })
    }

    /// Runs the closure after all earlier ones. Unless it `may_join` their chain, it also waits for their commits.
    async fn run_in_order(&self, body: Body<'_>, may_join: bool) -> Result<Run<'_>, StoreError> {
        let mut pipeline = self.pipeline().lock().await;
        pipeline.enter(self.term());
        self.wait_for_formation(Instant::now() + TIMEOUT).await?;
        loop {
            let (chain, has_joined) = match pipeline.open_chain().filter(|_| may_join) {
                Some(chain) => (chain, true),
                None => (pipeline.start_chain(self.store()).await?, false),
            };
            let (is_accepted, ids, proposal) = {
                let state = chain.state();
                let mut tx = Transaction::new(&state, pipeline.ids.clone());
                let is_accepted = self.store().health.run_closure(|| body(&mut tx));
                if !is_accepted {
                    tx.discard_changes();
                }
                for problem in tx.take_dropped_fields() {
                    self.store().health.record(problem);
                }
                (is_accepted, tx.ids_requested(), Proposal::new(tx))
            };
            if ids <= pipeline.ids.end - pipeline.ids.start {
                pipeline.ids.start += ids;
                return Ok(Run {
                    _pipeline: pipeline,
                    chain,
                    has_joined,
                    is_accepted,
                    proposal,
                });
            }
            drop(chain);
            if ids > IDS_PER_REQUEST_MAX {
                return Err(StoreError::Invalid(format!(
                    "a transaction can take at most {IDS_PER_REQUEST_MAX} ids"
                )));
            }
            pipeline.ids = self
                .ids((2 * ids).clamp(IDS_PER_RESERVATION, IDS_PER_REQUEST_MAX))
                .await?;
        }
    }

    /// Proposes a run in a task of its own, which finishes even if the caller leaves, and lets the next closure run.
    fn start_commit(
        &self,
        run: Run<'_>,
        on_commit: Option<&OnCommit>,
    ) -> Result<oneshot::Receiver<Result<u64, StoreError>>, StoreError> {
        let Proposal {
            command,
            writes,
            bytes,
            growth,
        } = run.proposal?;
        if matches!(growth, Growth::Updates | Growth::NewRows) {
            self.store().check_space(|| growth == Growth::NewRows)?;
        }
        let (leader, chain) = (self.clone(), run.chain);
        let on_commit = on_commit.filter(|_| run.is_accepted).cloned();
        chain.add(writes, bytes);
        let (sender, receiver) = oneshot::channel();
        let mut commit = Box::pin(async move {
            let outcome = leader.propose(&command, growth == Growth::Nothing).await;
            let result = outcome.and_then(|outcome| revision_of(outcome, &[]));
            if result.is_err() {
                chain.close();
            }
            drop(chain);
            let is_unknown = result == Err(StoreError::OutcomeUnknown);
            let on_commit = on_commit
                .filter(|_| result.is_ok() || is_unknown)
                .inspect(|notify| notify());
            let _ = sender.send(result);
            if is_unknown && on_commit.is_some() {
                leader.settle().await;
            }
        });
        // The first poll queues the entry for Raft, so the log has the order of the closures. If Raft cannot take
        // entries just now, one may overtake another, and its closure runs again.
        if unconstrained(&mut commit).now_or_never().is_none() {
            tokio::spawn(commit);
        }
        Ok(receiver)
    }
}

/// A run of a closure that has not been proposed yet. No other closure runs until it is dropped.
struct Run<'a> {
    _pipeline: MutexGuard<'a, Pipeline>,
    chain: Arc<Chain>,
    /// Whether the closure could see the pending writes of others.
    has_joined: bool,
    /// False after an error or a panic of the closure. The proposal then only checks the reads.
    is_accepted: bool,
    proposal: Result<Proposal, StoreError>,
}

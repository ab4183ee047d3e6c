//! Runs the closure of a transaction until its reads hold at its commit.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use quorate_host::BoxFuture;
use quorate_host::request::{Fact, Phase, note};
use quorate_replica::Unavailable;
use tokio::time::Instant;

use crate::cancellation::uninterrupted;
use crate::leader_guard::LeaderGuard;
use crate::leader_run::{Body, Commit, OnCommit};
use crate::queue::methods::Method;
use crate::store::error::StoreError;
use crate::store::handle::TIMEOUT;
use crate::store::transaction::Transaction;
use crate::yielding::yield_before_error;

/// After these, a closure runs while no other transaction is in flight, so that none can starve it.
const OVERLAPPING_RUNS_MAX: u32 = 2;

/// What a call adds to its transaction.
pub(crate) struct CallOptions {
    /// Without one, the transaction waits for its turn however long the queue is.
    pub(crate) deadline: Option<Instant>,
    pub(crate) on_commit: OnCommit,
}

impl LeaderGuard {
    /// Runs `body` as a serializable transaction, which commits in this term or not at all. It needs no condition,
    /// lock or retry loop, even if other code or `etcdctl` writes the same rows.
    ///
    /// - The leader runs one closure at a time, so a closure must not block. Their commits overlap.
    /// - A run that exceeds its [budget](crate::Builder::transaction_budget) fails with [`StoreError::OverBudget`].
    /// - The closure may run several times, so it must have no effects outside `tx`. Only its last result counts.
    /// - An error or a panic discards the writes. Like any result, it reaches the caller only after the cluster has
    ///   confirmed everything that the closure read.
    ///
    /// Afterwards the views have the writes. It fails with [`StoreError::Conflict`] only if etcd clients
    /// keep changing what the closure reads for ten seconds. If the future is dropped, the transaction may still commit.
    ///
    /// With the guard of a [`Call`](crate::Call) that has a request id, a transaction that writes also marks that call. A
    /// resend then fails with `ALREADY_EXISTS` instead of running the handler again, unless a response is stored
    /// or the call is [resumable](crate::Call::transact_resumable).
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
        self.try_transact(body).await
    }

    /// Like [`Self::transact`], for a closure with an error type of its own.
    pub async fn try_transact<T: Send, E: From<StoreError> + Send>(
        &self,
        mut body: impl FnMut(&mut Transaction<'_>) -> Result<T, E> + Send,
    ) -> Result<T, E> {
        let mark = self.call_mark.upgrade().map(|mark| Arc::clone(&*mark));
        let options = mark.clone().map(|mark| CallOptions {
            deadline: None,
            // This keeps a resend waiting until the write is decided.
            on_commit: Arc::new(move || {
                let _held = &mark;
            }),
        });
        let marking = |tx: &mut Transaction<'_>| -> Result<T, E> {
            let result = body(tx)?;
            if let Some(mark) = &mark {
                mark(tx);
            }
            Ok(result)
        };
        self.transact_with(marking, options).await
    }

    pub(crate) async fn transact_with<T: Send, E: From<StoreError> + Send>(
        &self,
        mut body: impl FnMut(&mut Transaction<'_>) -> Result<T, E> + Send,
        call: Option<CallOptions>,
    ) -> Result<T, E> {
        let method = self.store().health.methods.get(&self.origin().method);
        let (mut last, mut deleted) = (None, 0);
        let mut run = |tx: &mut Transaction<'_>| {
            if last.take().is_some() {
                method.stats().reruns += 1;
            }
            last = Some(catch_unwind(AssertUnwindSafe(|| body(tx))));
            let has_succeeded = matches!(last, Some(Ok(Ok(_))));
            deleted = if has_succeeded { tx.deletion_count() } else { 0 };
            has_succeeded
        };
        note(Fact::Writes);
        yield_before_error(self.run_until_confirmed(&mut run, &method, call)).await?;
        note(Fact::Deleted(deleted as u64));
        last.expect("the closure has run")
            .unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn run_until_confirmed<'a>(
        &'a self,
        body: Body<'a>,
        method: &'a Method,
        call: Option<CallOptions>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let (deadline, on_commit) = call.map(|call| (call.deadline, call.on_commit)).unzip();
            let (queue, retry_until) = (&self.store().health.queue, Instant::now() + TIMEOUT);
            let (mut conflicts, mut was_rejected) = (0, false);
            loop {
                let is_starving = conflicts >= OVERLAPPING_RUNS_MAX;
                let may_overlap = !is_starving && !was_rejected;
                let run = async {
                    let ticket = queue
                        .enter(method, deadline.flatten())
                        .map_err(StoreError::no_turn)?;
                    self.run_in_order(body, ticket, may_overlap).await
                };
                let run = tokio::select! {
                    biased;
                    () = self.lost() => return Err(StoreError::NotLeader),
                    run = run => run?,
                };

                let has_joined = run.has_joined;
                if was_rejected {
                    // It will probably be rejected again, so no other closure should read its writes.
                    run.chain.close();
                }
                let committed = async {
                    let proposing = async {
                        self.start_commit(run, on_commit.as_ref())?
                            .await
                            .unwrap_or(Err(StoreError::OutcomeUnknown))
                    };
                    let commit = Phase::Commit.around(proposing).await?;
                    // The outcome stands even if the term ends meanwhile.
                    let _ = Phase::Views.around(self.wait_for_views()).await;
                    Ok(commit)
                };
                let proposed_at = Instant::now();
                let result = uninterrupted(committed).await;
                method.stats().recent_commits.record(proposed_at.elapsed());

                let may_retry = !is_starving || Instant::now() < retry_until;
                match result {
                    Ok(Commit::Applied) => return Ok(()),
                    Ok(Commit::NotAppended) if may_retry => {
                        tracing::debug!("a transaction runs again once Raft takes entries");
                        Phase::Commit.around(self.flush()).await?;
                        conflicts += 1;
                    }
                    Ok(Commit::NotAppended) => return Err(StoreError::unavailable(Unavailable::TimedOut)),
                    Err(StoreError::Conflict) if may_retry => conflicts += 1,
                    // The reads were not checked, so the cause may be a write that never commits.
                    Err(
                        StoreError::Invalid(_)
                        | StoreError::Full(_)
                        | StoreError::Unavailable(_)
                        | StoreError::Undecodable { .. }
                        | StoreError::UnknownField { .. },
                    ) if has_joined => was_rejected = true,
                    Err(error) => return Err(error),
                }
            }
        })
    }
}

//! One run of a transaction's closure: it waits for its turn, runs, and is proposed.
//!
//! The caller may stop polling at any `await`. So whatever other transactions wait for runs in a spawned task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use quorate_host::request::Phase;
use quorate_types::limits::IDS_PER_REQUEST_MAX;
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use crate::health::closures::{ClosureRun, stuck_after};
use crate::health::problem::{Kind, Problem};
use crate::leader_guard::LeaderGuard;
use crate::queue::turns::{Ticket, Turn};
use crate::store::error::StoreError;
use crate::store::handle::TIMEOUT;
use crate::store::pipeline::Chain;
use crate::store::proposal::{Growth, Proposal};
use crate::store::transaction::Transaction;
use crate::store::txn::check_applied;

const IDS_PER_RESERVATION: u64 = 4_096;

/// Is called if the writes have been committed, or may be. It is kept until that is decided.
pub(crate) type OnCommit = Arc<dyn Fn() + Send + Sync>;

/// Returns whether its writes are to be committed.
pub(crate) type Body<'a> = &'a mut (dyn FnMut(&mut Transaction<'_>) -> bool + Send);

/// A run of a closure that has not been proposed yet. No other closure runs until it is proposed or dropped.
pub(crate) struct Run {
    ticket: Ticket,
    turn: Turn,
    pub(crate) chain: Arc<Chain>,
    /// Whether the closure could see the pending writes of others.
    pub(crate) has_joined: bool,
    output: Output,
}

struct Output {
    /// False after an error or a panic of the closure. The proposal then only checks the reads.
    is_accepted: bool,
    ids_requested: u64,
    proposal: Result<Proposal, StoreError>,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Commit {
    Applied,
    /// Raft took no entries just then. Later ids may be in the log by now, so the closure must run again.
    NotAppended,
}

/// What must happen before a closure can run.
enum Preparation {
    FinishChain,
    ReserveIds(u64),
}

impl LeaderGuard {
    /// Runs the closure when its turn comes. Unless it `may_overlap`, it also waits for the commits in flight.
    pub(crate) async fn run_in_order(
        &self,
        body: Body<'_>,
        mut ticket: Ticket,
        may_overlap: bool,
    ) -> Result<Run, StoreError> {
        let budget = self.transaction_budget();
        loop {
            let turn = self
                .wait_for_turn(&mut ticket, stuck_after(budget).max(TIMEOUT))
                .await?;
            if !self.is_valid() {
                return Err(StoreError::NotLeader);
            }
            self.pipeline().enter(self.term());

            let open_chain = self.pipeline().open_chain().filter(|_| may_overlap);
            let has_joined = open_chain.is_some();
            let chain = match open_chain {
                Some(chain) => Some(chain),
                None => self.pipeline().start_chain(self.store())?,
            };
            let Some(chain) = chain else {
                self.prepare(turn, Preparation::FinishChain).await?;
                continue;
            };

            let run = Arc::new(ClosureRun {
                origin: Arc::clone(self.origin()),
                budget,
                started: Instant::now(),
            });
            let output = self.run_closure(body, &chain, &run);
            ticket.record_run(run.started.elapsed());
            let output = output?;
            let ids = output.ids_requested;
            if self.pipeline().take_ids(ids) {
                return Ok(Run {
                    ticket,
                    turn,
                    chain,
                    has_joined,
                    output,
                });
            }

            drop((chain, output));
            if ids > IDS_PER_REQUEST_MAX {
                return Err(StoreError::Invalid(format!(
                    "a transaction can take at most {IDS_PER_REQUEST_MAX} ids"
                )));
            }
            let count = (2 * ids).clamp(IDS_PER_RESERVATION, IDS_PER_REQUEST_MAX);
            self.prepare(turn, Preparation::ReserveIds(count)).await?;
        }
    }

    async fn wait_for_turn(&self, ticket: &mut Ticket, timeout: Duration) -> Result<Turn, StoreError> {
        let (phase, began) = (Phase::Queue.begin(), Instant::now());
        let blame = || {
            if let Some(phase) = &phase
                && let Some(origin) = self.store().health.closures.slowest_since(began)
            {
                phase.blame(&origin.method);
            }
        };
        // Also before the wait, because the caller may give up during it.
        blame();
        let turn = ticket.turn(timeout).await;
        blame();
        turn.map_err(StoreError::no_turn)
    }

    /// Fails if the closure exceeds its budget, whatever it returns.
    fn run_closure(
        &self,
        body: Body<'_>,
        chain: &Chain,
        run: &Arc<ClosureRun>,
    ) -> Result<Output, StoreError> {
        let _phase = Phase::Closure.begin();
        let (health, state) = (&self.store().health, chain.state());
        let mut tx = Transaction::new(&state, self.pipeline().ids.clone()).within(run);
        let is_accepted = health.closures.track(run, || body(&mut tx));
        if let Err(error) = tx.check_budget() {
            health.record(Problem::new(
                Kind::OverBudget,
                &run.origin.method,
                "",
                &error.to_string(),
            ));
            return Err(error);
        }
        if !is_accepted {
            tx.discard_changes();
        }
        let (ids_requested, proposal) = (tx.ids_requested(), Proposal::new(tx));
        if let Err(StoreError::UnknownField { key, field }) = &proposal {
            health.record(Problem::new(Kind::UnknownField, &run.origin.method, key, field));
        }
        Ok(Output {
            is_accepted,
            ids_requested,
            proposal,
        })
    }

    /// Spends a turn on `preparation`. The caller's ticket keeps its position for the next turn.
    async fn prepare(&self, turn: Turn, preparation: Preparation) -> Result<(), StoreError> {
        let leader = self.clone();
        let task = self.commit_runtime().spawn(async move {
            let _turn = turn;
            tokio::select! {
                biased;
                () = leader.lost() => Err(StoreError::NotLeader),
                result = leader.carry_out(preparation) => result,
            }
        });
        // The task is cancelled only if its runtime shuts down.
        Phase::Commit
            .around(task)
            .await
            .unwrap_or(Err(StoreError::NotLeader))
    }

    async fn carry_out(&self, preparation: Preparation) -> Result<(), StoreError> {
        match preparation {
            Preparation::FinishChain => {
                let chain_ended = self.pipeline().chain_ended();
                chain_ended.await;
            }
            Preparation::ReserveIds(count) => {
                let ids = self.ids(count).await?;
                self.pipeline().ids = ids;
            }
        }
        Ok(())
    }

    /// Proposes a run in a task of its own, which finishes even if the caller leaves.
    ///
    /// The turn ends when Raft's queue has the entry, so the log has the order of the closures, and of their ids.
    pub(crate) fn start_commit(
        &self,
        run: Run,
        on_commit: Option<&OnCommit>,
    ) -> Result<oneshot::Receiver<Result<Commit, StoreError>>, StoreError> {
        let Proposal {
            command,
            writes,
            bytes,
            growth,
        } = run.output.proposal?;
        if matches!(growth, Growth::Updates | Growth::NewRows) {
            self.store().check_space(|| growth == Growth::NewRows)?;
        }
        let (leader, chain) = (self.clone(), run.chain);
        let on_commit = on_commit.filter(|_| run.output.is_accepted).cloned();
        chain.add(writes, bytes);
        // This function keeps the turn to its end, because Tokio first runs the task that was woken last.
        let turn = Arc::new((run.ticket, run.turn));
        let until_queued = Box::new(Arc::clone(&turn));
        let (sender, receiver) = oneshot::channel();
        let mut commit = Box::pin(async move {
            let result = match leader
                .propose_once(&command, growth == Growth::Nothing, until_queued)
                .await
            {
                Ok(Some(outcome)) => check_applied(outcome).map(|()| Commit::Applied),
                Ok(None) => Ok(Commit::NotAppended),
                Err(error) => Err(error),
            };
            let is_applied = result == Ok(Commit::Applied);
            if !is_applied {
                chain.close();
            }
            drop(chain);
            let is_unknown = result == Err(StoreError::OutcomeUnknown);
            let on_commit = on_commit
                .filter(|_| is_applied || is_unknown)
                .inspect(|notify| notify());
            let _ = sender.send(result);
            if is_unknown && on_commit.is_some() {
                leader.settle().await;
            }
        });
        // The first poll usually queues the entry. Its timers must belong to the runtime that continues it.
        let runtime = self.commit_runtime();
        let _entered = runtime.enter();
        if unconstrained(&mut commit).now_or_never().is_none() {
            runtime.spawn(commit);
        }
        Ok(receiver)
    }
}

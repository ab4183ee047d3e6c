//! The leader's services: leases, timestamps, ids, membership changes, planning and compaction.
//!
//! [`LeaderServices`] runs the background jobs of one term. Apart from reserving timestamps and raising the
//! feature level, no job starts before the leader serves, and all end before those of a later term start. A job
//! acts only through proposals, so one that briefly outlives its term does no harm.

pub(crate) mod client_eviction;
pub(crate) mod compaction;
pub(crate) mod context;
pub(crate) mod feature_level;
pub(crate) mod ids;
pub(crate) mod leader_priority;
pub(crate) mod leases;
pub(crate) mod members;
pub(crate) mod planning;
pub(crate) mod progress;
pub(crate) mod roles;
pub(crate) mod timestamps;
pub(crate) mod worker_probes;

use std::sync::Arc;

use futures_util::FutureExt;
use quorate_types::Term;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::base::leadership::Leadership;
use crate::state::blocking::run_blocking;
use context::JobContext;
use leases::lessor::Lessor;
use timestamps::TimestampOracle;

pub(crate) struct LeaderServices {
    pub(crate) context: JobContext,
    pub(crate) lessor: Arc<Lessor>,
    pub(crate) timestamps: Arc<TimestampOracle>,
}

impl LeaderServices {
    /// Starts the jobs whenever this replica becomes the leader, and stops them when its term ends. Runs
    /// until `stop`.
    pub(crate) async fn run(self, mut leadership: watch::Receiver<Leadership>, stop: CancellationToken) {
        loop {
            let term = tokio::select! {
                elected = leadership.wait_for(|leadership| leadership.is_me) => match elected {
                    Ok(leadership) => leadership.term,
                    Err(_) => return,
                },
                () = stop.cancelled() => return,
            };
            let (mut services, term_ended) = (JoinSet::new(), CancellationToken::new());
            let is_deposed = |leadership: &Leadership| !leadership.is_me || leadership.term != term;
            self.start_timestamps(term, &mut services, &term_ended);
            let raising = feature_level::run(self.context.clone(), term);
            services.spawn(term_ended.clone().run_until_cancelled_owned(raising).map(drop));
            let leader_term = async {
                let is_serving_or_deposed =
                    |leadership: &Leadership| leadership.serving || is_deposed(leadership);
                if leadership
                    .wait_for(is_serving_or_deposed)
                    .await
                    .is_ok_and(|now| !is_deposed(&now))
                {
                    self.start_term(term, &mut services, &term_ended);
                    let _ = leadership.wait_for(is_deposed).await;
                }
            };
            tokio::select! {
                () = leader_term => {}
                () = stop.cancelled() => {}
            }
            self.end_term(term, services, term_ended).await;
        }
    }

    /// Starts reserving timestamps before the term's first entry is applied. The reservation then commits
    /// right after that entry, and timestamp requests wait no longer than writes do.
    fn start_timestamps(&self, term: Term, services: &mut JoinSet<()>, term_ended: &CancellationToken) {
        self.timestamps
            .start_term(term, &self.context.applied_state.image());
        services.spawn(timestamps::run(
            self.context.clone(),
            Arc::clone(&self.timestamps),
            term_ended.clone(),
        ));
    }

    fn start_term(&self, term: Term, services: &mut JoinSet<()>, term_ended: &CancellationToken) {
        tracing::info!(term = term.0, "starting the leader's background tasks");
        let start_revision = leases::expiry::start_timers(&self.context, &self.lessor, term);
        services.spawn(leases::expiry::run(
            self.context.clone(),
            Arc::clone(&self.lessor),
            term,
            start_revision,
            term_ended.clone(),
        ));
        services.spawn(leases::handover::run(
            self.context.clone(),
            Arc::clone(&self.lessor),
            term,
            term_ended.clone(),
        ));
        services.spawn(client_eviction::run(self.context.clone(), term_ended.clone()));
        services.spawn(planning::run(self.context.clone(), term_ended.clone()));
    }

    async fn end_term(&self, term: Term, mut services: JoinSet<()>, term_ended: CancellationToken) {
        tracing::info!(term = term.0, "stopping the leader's background tasks");
        run_blocking(|| self.lessor.end_term());
        self.timestamps.end_term();
        term_ended.cancel();
        while services.join_next().await.is_some() {}
    }
}

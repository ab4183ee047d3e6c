//! What only the leader does: claimed when it serves, renounced when it no longer does.
//!
//! Promises: no duty but the reserving of time runs before the first entry of the leader's term is applied, and all of a term's duties
//! have ended before those of a later term of the same replica begin. A duty acts only through proposals, so one that outlives its
//! leadership by a moment does no harm: its proposals are refused or decided like anybody's.

pub(crate) mod clients;
pub(crate) mod clocks;
pub(crate) mod compaction;
pub(crate) mod features;
pub(crate) mod guard;
pub(crate) mod kv_leases;
pub(crate) mod lease_handover;
pub(crate) mod lease_keeper;
pub(crate) mod orphans;
pub(crate) mod planning;
pub(crate) mod sessions;
pub(crate) mod timestamps;

use std::sync::Arc;

use quorate_types::{Member, NodeId, Term};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::barrier::Barrier;
use crate::leadership::Leadership;
use crate::liveness::board::Board;
use crate::metrics::PlanningMetrics;
use crate::peer::client::Peers;
use crate::proposer::Proposer;
use crate::published::Published;
use crate::watch::WatchHub;
use lease_handover::Succession;
use lease_keeper::LeaseKeeper;
use timestamps::TimestampKeeper;

/// What the duties work with.
#[derive(Clone)]
pub(crate) struct Duties {
    pub(crate) me: NodeId,
    pub(crate) proposer: Proposer,
    pub(crate) published: Published,
    pub(crate) hub: WatchHub,
    pub(crate) board: Arc<Board>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) barrier: Barrier,
    pub(crate) peers: Arc<Peers>,
    pub(crate) succession: watch::Receiver<Option<Succession>>,
    pub(crate) leases: Arc<LeaseKeeper>,
    pub(crate) planning: PlanningMetrics,
    pub(crate) timestamps: Arc<TimestampKeeper>,
}

impl Duties {
    /// Claims and renounces until `stop`.
    pub(crate) async fn run(self, mut leadership: watch::Receiver<Leadership>, stop: CancellationToken) {
        loop {
            let term = tokio::select! {
                leads = leadership.wait_for(|leadership| leadership.is_me) => match leads {
                    Ok(leadership) => leadership.term,
                    Err(_) => return,
                },
                () = stop.cancelled() => return,
            };
            let (mut duties, end) = (JoinSet::new(), CancellationToken::new());
            let renounced = |leadership: &Leadership| !leadership.is_me || leadership.term != term;
            self.reserve(term, &mut duties, &end);
            let reign = async {
                let settled = |leadership: &Leadership| leadership.serving || renounced(leadership);
                if leadership
                    .wait_for(settled)
                    .await
                    .is_ok_and(|now| !renounced(&now))
                {
                    self.claim(term, &mut duties, &end);
                    let _ = leadership.wait_for(renounced).await;
                }
            };
            tokio::select! {
                () = reign => {}
                () = stop.cancelled() => {}
            }
            self.renounce(term, duties, end).await;
        }
    }

    /// Begins with the time for timestamps, before the term's first entry is applied: so the reservation is committed right behind that
    /// entry, and callers wait no longer than writers do.
    fn reserve(&self, term: Term, duties: &mut JoinSet<()>, end: &CancellationToken) {
        self.timestamps.claim(term, &self.published.image());
        duties.spawn(timestamps::run(self.clone(), end.clone()));
    }

    fn claim(&self, term: Term, duties: &mut JoinSet<()>, end: &CancellationToken) {
        tracing::info!(term = term.0, "starting the leader's background tasks");
        self.leases.claim(term, &self.published.image());
        duties.spawn(lease_keeper::run(self.clone(), term, end.clone()));
        duties.spawn(lease_handover::run(self.clone(), term, end.clone()));
        duties.spawn(clients::run(self.clone(), end.clone()));
        duties.spawn(features::run(self.clone(), end.clone()));
        duties.spawn(planning::run(self.clone(), end.clone()));
    }

    async fn renounce(&self, term: Term, mut duties: JoinSet<()>, end: CancellationToken) {
        tracing::info!(term = term.0, "stopping the leader's background tasks");
        self.leases.renounce();
        self.timestamps.renounce();
        end.cancel();
        while duties.join_next().await.is_some() {}
    }
}

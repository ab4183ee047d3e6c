//! The dependencies of the leader's background jobs.

use std::sync::Arc;

use quorate_types::{Member, NodeId};
use tokio::sync::watch;

use super::progress::ProgressReports;
use super::worker_probes::WorkerProbes;
use crate::base::expiry::ExpiryReports;
use crate::base::metrics::PlanningMetrics;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::term::LeaderTermChange;
use crate::consensus::transport::peers::Peers;
use crate::requests::proposer::Proposer;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::state::applied::AppliedState;
use crate::state::watch::WatchRegistry;

#[derive(Clone)]
pub(crate) struct JobContext {
    pub(crate) me: NodeId,
    pub(crate) proposer: Proposer,
    pub(crate) applied_state: AppliedState,
    pub(crate) watches: WatchRegistry,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) read_barrier: ReadBarrier,
    pub(crate) peers: Arc<Peers>,
    pub(crate) expiries: ExpiryReports,
    /// The newest leader term in the log, and the term of the entries just before it.
    pub(crate) last_term_change: watch::Receiver<Option<LeaderTermChange>>,
    pub(crate) planning_metrics: PlanningMetrics,
    pub(crate) progress: ProgressReports,
    pub(crate) worker_probes: WorkerProbes,
}

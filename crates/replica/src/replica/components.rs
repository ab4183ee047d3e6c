//! [`Components`] holds the components of a replica that exist once it is a member of a cluster.

use std::sync::Arc;

use quorate_store::{Identity as StoredIdentity, Store};
use tokio::sync::watch;

use crate::base::leadership::Leadership;
use crate::consensus::Consensus;
use crate::requests::forward::Forwarder;
use crate::requests::proposer::Proposer;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::requests::read_index::two_node::TwoNodeReadIndex;
use crate::services::ids::IdAllocator;
use crate::services::leases::forward::LeaseForwarder;
use crate::services::leases::kv::KvLeaseService;
use crate::services::leases::sessions::Sessions;
use crate::services::members::forward::MemberChangeForwarder;
use crate::services::members::manager::MemberManager;
use crate::services::progress::ProgressReports;
use crate::services::roles::RoleElections;
use crate::services::timestamps::TimestampService;
use crate::services::worker_probes::WorkerProbes;
use crate::state::applied::AppliedState;
use crate::state::watch::WatchRegistry;

/// A replica that is further behind than this many entries is not ready.
const READY_LAG_MAX: u64 = 5_000;

pub(crate) struct Components {
    pub(crate) identity: StoredIdentity,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) applied_state: AppliedState,
    pub(crate) watches: WatchRegistry,
    pub(crate) progress: ProgressReports,
    pub(crate) worker_probes: WorkerProbes,
    pub(crate) consensus: Consensus,
    pub(crate) proposer: Proposer,
    pub(crate) read_barrier: ReadBarrier,
    pub(crate) two_node: Arc<TwoNodeReadIndex>,
    pub(crate) forwarder: Forwarder,
    pub(crate) sessions: Sessions,
    pub(crate) kv_leases: KvLeaseService,
    pub(crate) lease_forwarder: LeaseForwarder,
    pub(crate) timestamps: TimestampService,
    pub(crate) ids: IdAllocator,
    pub(crate) roles: RoleElections,
    pub(crate) member_manager: MemberManager,
    pub(crate) member_changes: MemberChangeForwarder,
}

impl Components {
    pub(crate) fn has_caught_up(&self) -> bool {
        self.consensus.lag() <= READY_LAG_MAX
    }
}

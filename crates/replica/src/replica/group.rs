//! [`Group`] holds the components of a replica that exist once it is a member of a cluster.

use std::sync::Arc;

use quorate_store::{Identity as StoredIdentity, Store};
use tokio::sync::watch;

use crate::base::leadership::Leadership;
use crate::consensus::Consensus;
use crate::requests::forward::Forwarder;
use crate::requests::proposer::Proposer;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::requests::read_index::two_node::TwoNodeReadIndex;
use crate::services::ids::Ids;
use crate::services::leases::forward::ForwardedLeases;
use crate::services::leases::kv::KvLeaseService;
use crate::services::leases::sessions::Sessions;
use crate::services::members::forward::MemberChanges;
use crate::services::members::manager::MemberManager;
use crate::services::roles::Roles;
use crate::services::timestamps::Timestamps;
use crate::state::applied::AppliedState;
use crate::state::watch::WatchHub;

/// A replica that is further behind than this many entries is not ready.
const READY_LAG_MAX: u64 = 5_000;

pub(crate) struct Group {
    pub(crate) identity: StoredIdentity,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) applied_state: AppliedState,
    pub(crate) hub: WatchHub,
    pub(crate) consensus: Consensus,
    pub(crate) proposer: Proposer,
    pub(crate) barrier: ReadBarrier,
    pub(crate) two_node: Arc<TwoNodeReadIndex>,
    pub(crate) forwarder: Forwarder,
    pub(crate) sessions: Sessions,
    pub(crate) kv_leases: KvLeaseService,
    pub(crate) leases: ForwardedLeases,
    pub(crate) timestamps: Timestamps,
    pub(crate) ids: Ids,
    pub(crate) roles: Roles,
    pub(crate) members: MemberManager,
    pub(crate) member_changes: MemberChanges,
}

impl Group {
    pub(crate) fn has_caught_up(&self) -> bool {
        self.consensus.lag() <= READY_LAG_MAX
    }
}

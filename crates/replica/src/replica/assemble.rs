//! Builds the request layer and the leader services on top of consensus, and starts their tasks.

use std::sync::Arc;

use futures_util::FutureExt;
use quorate_host::Clock;
use quorate_store::Identity as StoredIdentity;
use quorate_types::BootId;
use tokio::sync::watch;
use tokio::time::Instant;

use super::addresses::monitor::AddressMonitor;
use super::components::Components;
use super::inner::ReplicaInner;
use crate::consensus::Consensus;
use crate::consensus::transport::call_stream::CallStream;
use crate::requests::clock::ReplicaClock;
use crate::requests::forward::{self, Forwarder};
use crate::requests::proposer::Proposer;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::requests::read_index::contact::ContactMonitorTask;
use crate::requests::read_index::two_node::TwoNodeReadIndex;
use crate::services::context::JobContext;
use crate::services::ids::IdAllocator;
use crate::services::leader_priority::PriorityTask;
use crate::services::leases::forward::LeaseForwarder;
use crate::services::leases::kv::KvLeaseService;
use crate::services::leases::lessor::Lessor;
use crate::services::leases::sessions::Sessions;
use crate::services::members::forward::MemberChangeForwarder;
use crate::services::members::manager::MemberManagerTask;
use crate::services::members::publisher::MemberPublisher;
use crate::services::progress::ProgressReports;
use crate::services::roles::RoleElections;
use crate::services::timestamps::{TimestampOracle, TimestampService};
use crate::services::worker_probes::WorkerProbes;
use crate::services::{LeaderServices, compaction};
use crate::state::applied::AppliedState;
use crate::state::watch::WatchRegistry;

/// Every task that this starts ends with `shared.background_tasks`.
pub(super) fn assemble(
    identity: StoredIdentity,
    boot: BootId,
    consensus: Consensus,
    applied_state: AppliedState,
    shared: &ReplicaInner,
    clock: &Arc<dyn Clock>,
) -> Components {
    let (me, peers, tasks) = (consensus.me, &consensus.peers, &shared.background_tasks);
    let (leadership, members) = (shared.leadership.subscribe(), shared.members.subscribe());
    let stop = || tasks.stop_token();

    let log_clock = ReplicaClock::new(Arc::clone(clock), applied_state.clone());
    tasks.spawn(
        log_clock
            .clone()
            .run(consensus.clone(), leadership.clone(), stop()),
    );
    // Serves a ReadIndex without a heartbeat round if the leader and the calling follower are a majority.
    let two_node = TwoNodeReadIndex::new(consensus.clone(), Arc::clone(&shared.store));
    let (read_index, read_index_task) = ReadBarrier::new(
        consensus.clone(),
        Arc::clone(&two_node),
        applied_state.clone(),
        leadership.clone(),
    );
    tasks.spawn(read_index_task.run(stop()));
    let (proposer, proposer_task) = Proposer::new(
        consensus.clone(),
        leadership.clone(),
        applied_state.clone(),
        read_index.clone(),
        log_clock,
        Arc::clone(&shared.metrics),
        Arc::clone(&shared.memory),
    );
    tasks.spawn(proposer_task.run(stop()));
    let (forwarder, forward_tasks) = Forwarder::new(forward::Dependencies {
        me,
        applied_state: applied_state.clone(),
        proposer: proposer.clone(),
        barrier: read_index.clone(),
        peers: Arc::clone(peers),
        store: Arc::clone(&shared.store),
        members: members.clone(),
        leadership: leadership.clone(),
        stop: stop(),
    });
    tasks.spawn(forward_tasks.run());
    let contact = ContactMonitorTask {
        contact: shared.contact.clone(),
        interval: shared.timing.election_max / 2,
        peers: Arc::clone(peers),
        store: Arc::clone(&shared.store),
        observations: Arc::clone(&consensus.observations),
        stalled: consensus.health.is_stalled(),
        members: members.clone(),
        leadership: leadership.clone(),
        requests: CallStream::default(),
    };
    tasks.spawn(contact.run(stop()));
    let addresses = AddressMonitor {
        locator: Arc::clone(&shared.locator),
        consensus: consensus.clone(),
        store: Arc::clone(&shared.store),
        members: members.clone(),
        leader_lost: shared.contact.lost(),
    };
    tasks.spawn(addresses.run(stop()));
    let priorities = PriorityTask::new(consensus.clone()).run(leadership.clone(), shared.timing);
    tasks.spawn(stop().run_until_cancelled_owned(priorities).map(drop));

    let manager_setup = MemberManagerTask {
        consensus: consensus.clone(),
        leadership: leadership.clone(),
        proposer: proposer.clone(),
        barrier: read_index.clone(),
        applied_state: applied_state.clone(),
        etcd_membership: shared.config.etcd_membership,
        // As in etcd, the peer URL in etcd's flags counts only at the first start.
        unrecorded: (!shared.config.etcd_membership).then(|| shared.bootstrap.own_config().clone()),
    };
    let (member_manager, manager_task) = manager_setup.start(stop());
    tasks.spawn(manager_task);
    // Updates this replica's member record if its configuration has changed.
    let publisher = MemberPublisher {
        configured: shared.bootstrap.own_config().clone(),
        etcd_membership: shared.config.etcd_membership,
        boot,
        manager: member_manager.clone(),
        consensus: consensus.clone(),
        members: members.clone(),
        leadership: leadership.clone(),
    };
    tasks.spawn(publisher.run(stop()));
    let member_changes = MemberChangeForwarder {
        forwarder: forwarder.clone(),
        manager: member_manager.clone(),
        consensus: consensus.clone(),
        members: members.clone(),
        leadership: leadership.clone(),
    };
    let lessor = Arc::new(Lessor::new(shared.config.orphan_grace, shared.metrics.orphans()));
    let kv_leases = KvLeaseService {
        barrier: read_index.clone(),
        applied_state: applied_state.clone(),
        lessor: Arc::clone(&lessor),
    };
    let (lease_forwarder, leases_task) = LeaseForwarder::new(
        me,
        kv_leases.clone(),
        Arc::clone(peers),
        Arc::clone(&shared.store),
        members.clone(),
        leadership.clone(),
    );
    tasks.spawn(leases_task.run(stop()));
    let sessions = Sessions {
        proposer: proposer.clone(),
        barrier: read_index.clone(),
        applied_state: applied_state.clone(),
        lessor: Arc::clone(&lessor),
        grace: shared.config.session_grace,
        late_renewals: shared.metrics.late_renewals(),
    };
    let timestamps = TimestampService {
        barrier: read_index.clone(),
        oracle: Arc::new(TimestampOracle::new(Arc::clone(clock))),
        leadership: leadership.clone(),
    };
    let (ids, id_task) = IdAllocator::new(proposer.clone());
    tasks.spawn(id_task.run(stop()));
    let roles = RoleElections {
        cluster: identity.cluster,
        started: Instant::now(),
        proposer: proposer.clone(),
        applied_state: applied_state.clone(),
        holder_changes: watch::Sender::default(),
    };
    tasks.spawn(roles.clone().run(leadership.clone(), stop()));
    let watches = WatchRegistry::new(applied_state.clone());
    let progress = ProgressReports::default();
    let worker_probes = WorkerProbes::default();
    let context = JobContext {
        me,
        proposer: proposer.clone(),
        applied_state: applied_state.clone(),
        watches: watches.clone(),
        peer_table: Arc::clone(&shared.peer_table),
        members,
        read_barrier: read_index.clone(),
        peers: Arc::clone(peers),
        expiries: shared.expiries.clone(),
        last_term_change: consensus.last_term_change.clone(),
        planning_metrics: shared.metrics.planning(),
        progress: progress.clone(),
        worker_probes: worker_probes.clone(),
    };
    let services = LeaderServices {
        context,
        lessor,
        timestamps: Arc::clone(&timestamps.oracle),
    };
    tasks.spawn(services.run(leadership.clone(), stop()));
    if let Some(setting) = shared.config.compaction {
        let history = compaction::ReplicaHistory {
            applied_state: applied_state.clone(),
            proposer: proposer.clone(),
            leadership: leadership.clone(),
        };
        tasks.spawn(compaction::run(setting, history, stop()));
    }

    Components {
        identity,
        store: Arc::clone(&shared.store),
        leadership,
        applied_state,
        watches,
        progress,
        worker_probes,
        consensus,
        proposer,
        read_barrier: read_index,
        two_node,
        forwarder,
        sessions,
        kv_leases,
        lease_forwarder,
        timestamps,
        ids,
        roles,
        member_manager,
        member_changes,
    }
}

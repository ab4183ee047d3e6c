//! Defines [`Replica`], the public handle that starts, uses and stops a replica.
//!
//! [`Replica::start`] returns as soon as the replica responds to its peers. It forms or joins a cluster in
//! the background, and requests fail as unavailable until then. A fault stops the replica; its owner learns
//! of it from [`Replica::fault`] and should exit, so that the peers notice at once.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_host::{BoxFuture, entropy};
use quorate_kv::KvReply;
use quorate_machine::{Command, Image, Outcome, Rejection, RequestId};
use quorate_store::Store;
use quorate_types::limits::COMMAND_BYTES_MAX;
use quorate_types::{BootId, ClusterId, Index, LogTime, Member, NodeId, Revision, Term, Timestamp};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::formation::Formation;
use super::group::Group;
use super::peer_server::port;
use super::peer_server::report::Reporter;
use super::peer_server::service::PeerService;
use super::shared::Shared;
use super::start::Start;
use crate::base::config::{Listeners, NetworkAndClock, ReplicaConfig};
use crate::base::fault::{Fault, Faults};
use crate::base::leadership::{Contact, Leadership};
use crate::base::metrics::Metrics;
use crate::base::proposal_result::ProposalResult;
use crate::base::tasks::TaskGroup;
use crate::base::unavailable::Unavailable;
use crate::consensus::failover::transfer::TransferError;
use crate::consensus::liveness::latency::max_round_trip;
use crate::consensus::liveness::listener;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::membership::{MemberChange, MemberError};
use crate::requests::read_index::contact::LeaderContact;
use crate::services::leases::request::{HolderEvent, KvLeaseTime, LeaseAction, LeaseRequest};
use crate::services::leases::sessions::Sessions;
use crate::services::members::forward::no_leader;
use crate::services::roles::Roles;
use crate::services::timestamps::NoTimestamps;
use crate::state::quota::KvSpace;
use crate::state::watch::Watcher;

/// How long a stopping leader tries to transfer leadership before it stops anyway.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// A stopping leader keeps running as a follower for this long after its successor's first commit. Clients
/// are moving over then, their writes need a majority, and an exiting process takes CPU and disk from its
/// neighbours. On two cores, the p90 of the clients' write outage was 15 ms with this delay and 18 to 23 ms
/// without (40 rounds each, twice).
const LINGER_AFTER_TRANSFER: Duration = Duration::from_millis(150);

/// A handle to a running replica. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    inner: Arc<Shared>,
}

/// A possibly stale state, with what is known about its age.
#[derive(Clone)]
pub struct Stale {
    /// A read-only view of the state.
    pub image: Image,
    /// Time since this replica last heard from the leader: zero on the leader, `None` if it never has or is
    /// far behind. While the network is healthy, the state is at most this old.
    pub leader_contact: Option<Duration>,
}

impl Replica {
    /// Starts a replica on `store`. `config` must come from [`ReplicaConfig::checked`].
    pub fn start(
        config: ReplicaConfig,
        store: Arc<dyn Store>,
        listeners: Listeners,
        host: NetworkAndClock,
    ) -> BoxFuture<'static, Self> {
        // Box the future: the body of a public `async fn` is compiled in each crate that awaits it, and this
        // body would pull in all of the Raft code.
        Box::pin(Self::launch(config, store, listeners, host))
    }

    async fn launch(
        config: ReplicaConfig,
        store: Arc<dyn Store>,
        listeners: Listeners,
        mut host: NetworkAndClock,
    ) -> Self {
        let metadata = store.facts();
        let boot = BootId(entropy::random_u128());
        let formation = Formation::new(&config, metadata.incarnation, metadata.identity.as_ref(), boot);
        let others = config.listed.iter().filter(|listed| listed.name != config.name);
        let others = others.map(|listed| listed.liveness_address.as_str());
        let round_trip = max_round_trip(&*host.network, others).await;
        let timing = config.profile.timing().stretched_for(round_trip);
        let inner = Arc::new(Shared {
            timing,
            formation: Arc::clone(&formation),
            peer_table: PeerTable::new(),
            metrics: Arc::new(Metrics::new()),
            faults: Faults::new(),
            started: Instant::now(),
            leadership: watch::Sender::default(),
            contact: LeaderContact::new(timing),
            members: watch::Sender::default(),
            last_change: watch::Sender::default(),
            reporter: Reporter::default(),
            auth_warnings: OnceLock::new(),
            kv_watch_counter: OnceLock::new(),
            stopping: watch::Sender::new(false),
            background_tasks: TaskGroup::default(),
            liveness: TaskGroup::default(),
            stopped: Mutex::new(false),
            config,
            store,
        });
        // Wrap the network so that it also dials peers at their last known IP addresses, as DNS may lag.
        host.network = inner.peer_table.locations.network(host.network);
        let (identity, identities) = watch::channel(None);
        let liveness = listener::serve(
            listeners.liveness,
            identities,
            formation.on_early_dial(),
            Arc::clone(&inner.peer_table),
            inner.liveness.stop_token(),
        );
        inner.liveness.spawn(liveness);
        let service = PeerService {
            formation,
            reporter: inner.reporter.clone(),
        };
        inner
            .background_tasks
            .spawn(port::serve(service, listeners.peer, &inner.background_tasks));
        inner.background_tasks.spawn(watch_store(
            Arc::clone(&inner.store),
            inner.faults.clone(),
            inner.background_tasks.stop_token(),
        ));
        let start = Start {
            inner: Arc::clone(&inner),
            host,
            boot,
            identity,
        };
        let stop = inner.background_tasks.stop_token();
        inner.background_tasks.spawn(async move {
            tokio::select! {
                () = start.run() => {}
                () = stop.cancelled() => {}
            }
        });
        Self { inner }
    }

    /// The components that exist only once this replica is a member of a cluster.
    pub(crate) fn group(&self) -> Result<&Arc<Group>, Unavailable> {
        if self.inner.faults.is_raised() {
            return Err(Unavailable::Stopped);
        }
        let not_yet = || Unavailable::not_leader(&self.inner.leadership.borrow());
        self.inner.formation.group().ok_or_else(not_yet)
    }

    /// Proposes a command on the leader and waits for its outcome, until `deadline`. A command with a request
    /// id is executed at most once. Fails with [`Unavailable`], which tells whether the command may have been
    /// executed. A command that the state machine rejects is not an error here: the rejection is its outcome.
    pub async fn propose(
        &self,
        command: &Command,
        request: Option<RequestId>,
        deadline: Instant,
    ) -> Result<ProposalResult, Unavailable> {
        let proposer = &self.group()?.proposer;
        let entry = command.encode(proposer.now_ms(), request);
        // The log accepts larger entries, but only for etcd requests under a raised `max_request_bytes`.
        if entry.len() > COMMAND_BYTES_MAX {
            return Err(Unavailable::TooLarge { bytes: entry.len() });
        }
        proposer.propose_entry(entry, deadline).await
    }

    /// Linearizable read on the leader: returns a state that includes every write acknowledged before this
    /// call. Fails with [`Unavailable`] if this replica is not the leader or cannot confirm that it is.
    pub async fn read(&self, deadline: Instant) -> Result<Image, Unavailable> {
        let group = self.group()?;
        // Tests can enable a deliberate bug here that skips the read barrier (a ReadIndex round).
        quorate_types::sabotage!(NoReadBarrier => return Ok(group.applied_state.image()););
        let confirmed = group.barrier.wait(deadline).await?;
        Ok(group.applied_state.image_with(confirmed.index))
    }

    /// Proposes a command from any replica, forwarding it to the leader, and waits until its outcome is
    /// visible on this replica. Returns the outcome and the command's log index. The command is executed at
    /// most once, even across a leader change. If there is no leader, waits for one until `deadline`. Fails
    /// with [`Unavailable`], which tells whether the command may have been executed. There is no request id
    /// to retry with, so after an unknown outcome, read the state to find out. A rejection by the state
    /// machine is an outcome, not an error.
    pub async fn propose_anywhere(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(Outcome, Index), Unavailable> {
        let group = self.group()?;
        let (outcome, index) = group.forwarder.propose(&command, deadline).await?;
        // Holding an `Image` forces copy-on-write, so take one only if key-value pairs were omitted.
        if !matches!(&outcome, Ok(quorate_machine::Reply::Kv(KvReply::Txn(reply))) if reply.rows_omitted) {
            return Ok((outcome, index));
        }
        let completed = group.applied_state.image_with(index).complete(&command, outcome);
        Ok((completed.ok_or(Unavailable::OutcomeUnknown)?, index))
    }

    /// Like [`Self::propose_anywhere`], but a large result of an etcd transaction omits its key-value pairs.
    /// The caller builds them with [`Image::complete`] when it has the memory.
    pub async fn propose_anywhere_bounded(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(Outcome, Index), Unavailable> {
        self.group()?.forwarder.propose(&command, deadline).await
    }

    /// Like [`Self::propose_anywhere_bounded`], under the request id of a proxy, which may send the command
    /// to several replicas. The id's client is registered on first use.
    #[doc(hidden)]
    pub fn propose_proxied<'a>(
        &'a self,
        command: &'a Command,
        request: RequestId,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Outcome, Unavailable>> {
        Box::pin(async move {
            self.group()?
                .forwarder
                .propose_proxied(command, request, deadline)
                .await
        })
    }

    /// Linearizable read on any replica: returns a state that includes every write acknowledged before this
    /// call. If there is no leader, waits for one until `deadline`. Fails with [`Unavailable`] if the read
    /// cannot be confirmed in time.
    pub async fn read_anywhere(&self, deadline: Instant) -> Result<Image, Unavailable> {
        self.group()?.forwarder.read(deadline).await
    }

    /// Returns the approximate memory use of etcd keys on this replica, and the quota. Cheap.
    ///
    /// The replica does not enforce the quota. The caller that accepts client writes must reject them while
    /// the quota is reached, except commands that free memory.
    #[must_use]
    pub fn kv_space(&self) -> KvSpace {
        let empty_space = KvSpace {
            taken_bytes: 0,
            quota_bytes: self.inner.config.kv_quota_bytes,
        };
        self.group()
            .map_or(empty_space, |group| group.applied_state.kv_space())
    }

    /// Renews an etcd lease from any replica. Returns `None` if the lease does not exist. If there is no
    /// leader, waits for one until `deadline`. Safe to retry after an error.
    pub async fn renew_kv_lease(
        &self,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        self.renew_kv_lease_by(0, lease, deadline).await
    }

    /// Like [`Self::renew_kv_lease`], but records which client connection renewed the lease. `connection` is
    /// a random id that is unique to the connection, or 0 if unknown. [`Self::report_holder_event`] uses the
    /// same id. Safe to retry after an error.
    pub async fn renew_kv_lease_by(
        &self,
        connection: u64,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        let request = LeaseRequest {
            lease,
            connection,
            action: LeaseAction::Renew,
        };
        self.group()?.leases.call(request, deadline).await
    }

    /// Reports an event on a lease holder's connection to the leader. If there is no leader, waits for one
    /// until `deadline`. The report is not replicated, so send it again after a leader change if it still
    /// matters. Safe to retry after an error.
    pub async fn report_holder_event(
        &self,
        event: HolderEvent,
        deadline: Instant,
    ) -> Result<(), Unavailable> {
        let request = event.into_request();
        self.group()?.leases.call(request, deadline).await?;
        Ok(())
    }

    /// Adds to the metric of leases that were not revoked early, because many client connections broke at
    /// once.
    pub fn count_spared_leases(&self, leases: usize) {
        self.inner.metrics.orphans().spared(leases);
    }

    /// Returns the remaining TTL of an etcd lease according to the leader, or `None` if the lease does not
    /// exist. Fails with [`Unavailable`] if the leader does not respond in time.
    pub async fn kv_lease_time(
        &self,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        let request = LeaseRequest {
            lease,
            connection: 0,
            action: LeaseAction::TimeToLive,
        };
        self.group()?.leases.call(request, deadline).await
    }

    /// Confirms with a majority that this replica was the leader at some point after this call began, and
    /// returns the term. Fails with [`Unavailable`] if this replica is not the leader, or no majority
    /// responded before `deadline`.
    pub async fn confirm_leadership(&self, deadline: Instant) -> Result<Term, Unavailable> {
        Ok(self.group()?.barrier.wait(deadline).await?.term)
    }

    /// Returns this replica's local state, which may be stale, without contacting the leader. Fails with
    /// [`Unavailable`] if the replica is not part of a cluster yet, or a fault has stopped it.
    pub fn read_stale(&self) -> Result<Stale, Unavailable> {
        Ok(Stale {
            image: self.stale_image()?,
            leader_contact: self.leader_contact(),
        })
    }

    /// Like [`Self::read_stale`], but cheaper, because it does not determine the age of the state.
    pub fn stale_image(&self) -> Result<Image, Unavailable> {
        let applied_state = &self.group()?.applied_state;
        applied_state.demand.record_request();
        Ok(applied_state.image())
    }

    /// Returns the current time as the planner (which assigns work to workers) sees it: the later of the wall
    /// clock and the log time (the latest entry timestamp) of `image`. Log time alone does not advance while
    /// nothing is written. Fails with [`Unavailable`] if this replica is not part of a cluster.
    pub fn planning_time(&self, image: &Image) -> Result<LogTime, Unavailable> {
        let now_ms = self.group()?.proposer.now_ms();
        Ok(LogTime(now_ms.max(image.log_time().0)))
    }

    /// Returns whether etcd authentication is enabled in the local state. Cheap enough to call on every
    /// request.
    #[must_use]
    pub fn kv_auth_is_on(&self) -> bool {
        self.group()
            .is_ok_and(|group| group.applied_state.kv_auth_is_on())
    }

    /// Watches metadata changes, starting at revision `from`. Fails with [`Unavailable`] if the replica is
    /// not part of a cluster, or has too many watchers.
    pub fn watch(&self, from: Revision) -> Result<Watcher, Unavailable> {
        self.group()?.hub.watch(from)
    }

    /// Returns whether this replica's data directory belongs to a cluster, but its state is not loaded yet.
    /// Cheap once it is.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        matches!(self.group(), Err(Unavailable::NotLeader { .. }))
            && self.inner.store.facts().identity.is_some()
    }

    /// Subscribes to the revision of the etcd keyspace. Each revision is published once it can be read. Waits
    /// until this replica is part of a cluster.
    pub async fn kv_revisions(&self) -> watch::Receiver<Revision> {
        let mut waiting = self.waiting();
        loop {
            if let Some(group) = self.inner.formation.group() {
                return group.applied_state.subscribe_kv();
            }
            // `waiting` is updated one last time when the cluster forms. Its sender cannot be dropped here.
            let _ = waiting.changed().await;
        }
    }

    /// Returns the cluster id and this replica's node id, or `None` until it is part of a cluster.
    #[must_use]
    pub fn identity(&self) -> Option<(ClusterId, NodeId)> {
        let identity = &self.inner.formation.group()?.identity;
        Some((identity.cluster, identity.node))
    }

    /// Subscribes to this replica's view of the leadership.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Subscribes to whether this replica has been unable to reach a working leader for longer than a
    /// failover takes.
    #[must_use]
    pub fn leader_lost(&self) -> watch::Receiver<bool> {
        self.inner.contact.lost()
    }

    /// Subscribes to the state of this replica's connection to the leader.
    #[must_use]
    pub fn contact(&self) -> watch::Receiver<Contact> {
        self.inner.contact.state()
    }

    /// Subscribes to the list of members. Subscribers are also notified when the set of voters changes.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Vec<Member>> {
        self.inner.members.subscribe()
    }

    /// Returns the client addresses of the other members that are listed by host name, each with the IP
    /// address at which this replica is connected to that member. DNS may still return an older address.
    #[must_use]
    pub fn client_ips(&self) -> Vec<(String, IpAddr)> {
        let locate = |member: &Member| {
            let found = self.inner.peer_table.locations.find(&member.client_address)?;
            Some((member.client_address.clone(), found.ip()))
        };
        self.inner.members.borrow().iter().filter_map(locate).collect()
    }

    /// Returns the handle for worker sessions. Fails with [`Unavailable`] if the replica is not part of a
    /// cluster yet, or a fault has stopped it.
    pub fn sessions(&self) -> Result<Sessions, Unavailable> {
        Ok(self.group()?.sessions.clone())
    }

    /// Returns the handle for role elections. Fails with [`Unavailable`] if the replica is not part of a
    /// cluster yet, or a fault has stopped it.
    pub fn roles(&self) -> Result<Roles, Unavailable> {
        Ok(self.group()?.roles.clone())
    }

    /// Allocates timestamps. For each count (1 to
    /// [`TIMESTAMPS_PER_REQUEST_MAX`](quorate_types::limits::TIMESTAMPS_PER_REQUEST_MAX)), returns the first
    /// of that many consecutive timestamps. They are greater than every timestamp that any leader issued
    /// before this call. Safe to retry after an error. [`NoTimestamps`] is returned in the inner result.
    pub async fn take_timestamps(
        &self,
        counts: &[u32],
        deadline: Instant,
    ) -> Result<Result<Vec<Timestamp>, NoTimestamps>, Unavailable> {
        self.group()?.timestamps.take(counts, deadline).await
    }

    /// Allocates `count` (1 to [`IDS_PER_REQUEST_MAX`](quorate_types::limits::IDS_PER_REQUEST_MAX))
    /// consecutive ids and returns the first. No id is ever allocated twice. Safe to retry after an error. A
    /// rejection is returned in the inner result.
    pub async fn take_ids(
        &self,
        count: u64,
        deadline: Instant,
    ) -> Result<Result<u64, Rejection>, Unavailable> {
        self.group()?.ids.take(count, deadline).await
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter, and waits until another replica is the
    /// leader. Fails with [`TransferError`] if the transfer cannot start or does not finish before
    /// `deadline`.
    pub async fn transfer_leadership(
        &self,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<Leadership, TransferError> {
        let group = self.group().map_err(|_| TransferError::NotLeader)?;
        group.consensus.transfers.transfer_leadership(to, deadline).await
    }

    /// Changes the membership in one joint-consensus change on the leader, and waits until it is committed. A
    /// leader that is asked to remove itself transfers leadership and returns [`MemberError::NotLeader`];
    /// retry on the new leader.
    pub async fn change_members(&self, change: MemberChange) -> Result<(), MemberError> {
        let group = self.group().map_err(|_| MemberError::NotLeader)?;
        group.members.change(change).await
    }

    /// Changes the membership from any replica, in one joint-consensus change, and waits until it is
    /// committed. Returns the resulting members, each with whether it is a voter. If there is no leader,
    /// waits for one until `deadline`. The change is idempotent, so it is safe to retry.
    pub async fn change_members_anywhere(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<Vec<(Member, bool)>, MemberError> {
        let group = self.group().map_err(no_leader)?;
        group.member_changes.change(change, deadline).await
    }

    /// Returns the committed members as this replica knows them, each with whether it is a voter. After
    /// [`Self::read_anywhere`], the list is at least as recent as that read. Fails with [`Unavailable`] if
    /// the replica is not part of a cluster yet, or has stopped.
    pub async fn committed_members(&self) -> Result<Vec<(Member, bool)>, Unavailable> {
        let members = self.group()?.consensus.committed_members().await;
        members.ok_or(Unavailable::Stopped)
    }

    /// Subscribes to the first fault. The value is `None` until one occurs.
    #[must_use]
    pub fn fault(&self) -> watch::Receiver<Option<Arc<Fault>>> {
        self.inner.faults.subscribe()
    }

    /// Subscribes to a description of what this replica is waiting for before it can form or join a cluster.
    /// The text is empty once it is part of one.
    #[must_use]
    pub fn waiting(&self) -> watch::Receiver<String> {
        self.inner.formation.waiting()
    }

    /// Waits until the replica is ready to serve clients. Fails with the fault that stopped the replica.
    pub async fn ready(&self) -> Result<(), Arc<Fault>> {
        self.wait_until(Self::is_ready).await
    }

    /// Like [`Self::ready`], but also returns on a learner that has caught up and waits for an operator to
    /// promote it. Fails with the fault that stopped the replica.
    pub async fn started(&self) -> Result<(), Arc<Fault>> {
        self.wait_until(|replica| replica.is_ready() || replica.awaits_promotion())
            .await
    }

    async fn wait_until(&self, condition: fn(&Self) -> bool) -> Result<(), Arc<Fault>> {
        let mut fault = self.fault();
        let mut leadership = self.leadership();
        loop {
            if let Some(fault) = fault.borrow().clone() {
                return Err(fault);
            }
            if condition(self) {
                return Ok(());
            }
            tokio::select! {
                _ = fault.changed() => {}
                _ = leadership.changed() => {}
                () = self.inner.contact.checked() => {}
                // Nothing signals that the replica has caught up, so poll.
                () = tokio::time::sleep(self.inner.timing.heartbeat) => {}
            }
        }
    }

    /// Begins a graceful shutdown: reports not ready and, on the leader, transfers leadership and waits
    /// briefly for clients to move. The replica keeps serving; call [`Self::stop`] once its clients have
    /// left.
    pub async fn prepare_stop(&self) {
        self.inner.stopping.send_replace(true);
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        // Loop, because leadership can return if the successor fails.
        while self.inner.leadership.borrow().is_me && Instant::now() < deadline {
            match self.transfer_leadership(None, deadline).await {
                Ok(successor) => {
                    if let Some(group) = self.inner.formation.group() {
                        let _ = timeout(
                            self.inner.timing.election_max,
                            group.consensus.term_applied(successor.term),
                        )
                        .await;
                    }
                    tokio::time::sleep(LINGER_AFTER_TRANSFER).await;
                }
                Err(TransferError::NoOtherVoter) => {
                    return tracing::info!(
                        "no other voter can be reached; stopping without a leadership transfer"
                    );
                }
                // Another replica has just taken over.
                Err(TransferError::NotLeader) => return,
                Err(error) => {
                    return tracing::warn!(%error, "the leadership transfer failed; stopping anyway");
                }
            }
        }
    }

    /// Stops the replica. The liveness listener closes last. A second call waits for the first to finish.
    pub async fn stop(&self) {
        let mut stopped = self.inner.stopped.lock().await;
        if *stopped {
            return;
        }
        self.inner.stopping.send_replace(true);
        if let Some(group) = self.inner.formation.group() {
            group.consensus.shutdown().await;
        }
        self.inner.background_tasks.end().await;
        self.inner.store.close().await;
        self.inner.liveness.end().await;
        *stopped = true;
    }

    /// Returns the time since this replica last heard from the leader: zero on the leader, `None` if it never
    /// has or is far behind.
    #[must_use]
    pub fn leader_contact(&self) -> Option<Duration> {
        let group = self.inner.formation.group()?;
        if self.inner.leadership.borrow().is_me {
            return Some(Duration::ZERO);
        }
        group
            .consensus
            .observed
            .leader_contact()
            .filter(|_| group.has_caught_up())
    }

    pub(crate) fn inner(&self) -> &Shared {
        &self.inner
    }
}

async fn watch_store(store: Arc<dyn Store>, faults: Faults, stop: CancellationToken) {
    let mut fault = store.fault();
    tokio::select! {
        fault = fault.wait_for(Option::is_some) => {
            if let Ok(fault) = fault
                && let Some(fault) = &*fault
            {
                faults.raise(Fault::Store(quorate_store::StoreError::Fault(Arc::clone(fault))));
            }
        }
        () = stop.cancelled() => {}
    }
}

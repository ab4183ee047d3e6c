//! Defines [`Replica`], the public handle of a running replica, with its reads and writes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_coordinator::{LeaseId, WorkItemId, WorkerId};
use quorate_host::BoxFuture;
use quorate_kv::KvReply;
use quorate_machine::{Command, Outcome, Rejection, RequestId, StateImage};
use quorate_types::limits::COMMAND_BYTES_MAX;
use quorate_types::{ClusterId, Index, LogTime, Member, NodeId, Revision, Term, Timestamp};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::components::Components;
use super::inner::ReplicaInner;
use crate::base::leadership::{ContactState, Leadership};
use crate::base::proposal_result::ProposalResult;
use crate::base::unavailable::Unavailable;
use crate::consensus::failover::transfer::TransferError;
use crate::consensus::membership::{MemberChange, MemberError};
use crate::services::leases::sessions::Sessions;
use crate::services::members::forward::to_member_error;
use crate::services::roles::RoleElections;
use crate::services::timestamps::TimestampError;
use crate::state::quota::KvSpace;
use crate::state::watch::Watcher;

/// The longest that a call waits for this replica to start. It is etcd's request timeout.
const START_WAIT_MAX: Duration = Duration::from_secs(7);

/// A handle to a running replica. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    pub(super) inner: Arc<ReplicaInner>,
}

/// A possibly stale state, with what is known about its age.
#[derive(Clone)]
pub struct StaleRead {
    /// A read-only view of the state.
    pub image: StateImage,
    /// Time since this replica last heard from the leader: zero on the leader, `None` if it never has or is
    /// far behind. While the network is healthy, the state is at most this old.
    pub leader_contact: Option<Duration>,
}

impl Replica {
    /// Fails until this replica is a member of a cluster, and after a fault.
    pub(crate) fn components(&self) -> Result<&Arc<Components>, Unavailable> {
        if self.inner.faults.is_raised() {
            return Err(Unavailable::Stopped);
        }
        let not_yet = || Unavailable::not_leader(&self.inner.leadership.borrow());
        self.inner.bootstrap.components().ok_or_else(not_yet)
    }

    /// Waits while this replica forms a cluster or loads its state, until `deadline` or for seven seconds.
    /// A replica that could not join an existing cluster fails at once, so that clients try another one.
    pub async fn wait_for_start(&self, deadline: Instant) -> Result<(), Unavailable> {
        self.started_components(deadline).await.map(drop)
    }

    pub(crate) async fn started_components(
        &self,
        deadline: Instant,
    ) -> Result<&Arc<Components>, Unavailable> {
        if matches!(self.components(), Err(Unavailable::NotLeader { .. })) {
            self.start_ended(deadline).await;
        }
        self.components()
    }

    /// Boxed, to keep the future of every call small.
    fn start_ended(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        let mut is_starting = self.inner.bootstrap.is_starting();
        let (mut is_stopping, mut fault) = (self.inner.stopping.subscribe(), self.fault());
        Box::pin(async move {
            tokio::select! {
                _ = is_starting.wait_for(|is_starting| !is_starting) => {}
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => {}
                _ = fault.wait_for(Option::is_some) => {}
                () = sleep_until(deadline.min(Instant::now() + START_WAIT_MAX)) => {}
            }
        })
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
        let proposer = &self.started_components(deadline).await?.proposer;
        let entry = command.encode(proposer.now_ms(), request);
        // The log accepts larger entries, but only for etcd requests under a raised `max_request_bytes`.
        if entry.len() > COMMAND_BYTES_MAX {
            return Err(Unavailable::TooLarge { bytes: entry.len() });
        }
        proposer.propose_entry(command, request, entry, deadline).await
    }

    /// Linearizable read on the leader: returns a state that includes every write acknowledged before this
    /// call. Fails with [`Unavailable`] if this replica is not the leader or cannot confirm that it is.
    pub async fn read(&self, deadline: Instant) -> Result<StateImage, Unavailable> {
        let components = self.started_components(deadline).await?;
        // Tests can enable a deliberate bug here that skips the ReadIndex round.
        quorate_types::planted_bug!(NoReadBarrier => return Ok(components.applied_state.image()););
        let confirmed = components.read_barrier.wait(deadline).await?;
        Ok(components.applied_state.image_with(confirmed.index))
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
        let components = self.started_components(deadline).await?;
        let (outcome, index) = components.forwarder.propose(&command, deadline).await?;
        // Holding an `StateImage` forces copy-on-write, so take one only if key-value pairs were omitted.
        if !matches!(&outcome, Ok(quorate_machine::Reply::Kv(KvReply::Txn(reply))) if reply.rows_omitted) {
            return Ok((outcome, index));
        }
        let state = components.applied_state.image_with(index);
        let completed = state.fill_rows(&command, outcome);
        Ok((completed.ok_or(Unavailable::OutcomeUnknown)?, index))
    }

    /// Like [`Self::propose_anywhere`], but a large result of an etcd transaction omits its key-value pairs.
    /// The caller builds them with [`StateImage::fill_rows`] when it has the memory.
    pub async fn propose_anywhere_bounded(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(Outcome, Index), Unavailable> {
        self.started_components(deadline)
            .await?
            .forwarder
            .propose(&command, deadline)
            .await
    }

    /// Like [`Self::propose_anywhere_bounded`], under the request id of a proxy, which may send the command
    /// to several replicas. The id's client is registered on first use.
    pub fn propose_proxied<'a>(
        &'a self,
        command: &'a Command,
        request: RequestId,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Outcome, Unavailable>> {
        Box::pin(async move {
            let forwarder = &self.started_components(deadline).await?.forwarder;
            forwarder.propose_proxied(command, request, deadline).await
        })
    }

    /// Linearizable read on any replica: returns a state that includes every write acknowledged before this
    /// call. If there is no leader, waits for one until `deadline`. Fails with [`Unavailable`] if the read
    /// cannot be confirmed in time.
    pub async fn read_anywhere(&self, deadline: Instant) -> Result<StateImage, Unavailable> {
        self.started_components(deadline)
            .await?
            .forwarder
            .read(deadline)
            .await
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
        self.components()
            .map_or(empty_space, |components| components.applied_state.kv_space())
    }

    /// Confirms with a majority that this replica was the leader at some point after this call began, and
    /// returns the term. Fails with [`Unavailable`] if this replica is not the leader, or no majority
    /// responded before `deadline`.
    pub async fn confirm_leadership(&self, deadline: Instant) -> Result<Term, Unavailable> {
        Ok(self
            .started_components(deadline)
            .await?
            .read_barrier
            .wait(deadline)
            .await?
            .term)
    }

    /// Returns this replica's local state, which may be stale, without contacting the leader. Fails with
    /// [`Unavailable`] if the replica is not part of a cluster yet, or a fault has stopped it.
    pub fn read_stale(&self) -> Result<StaleRead, Unavailable> {
        Ok(StaleRead {
            image: self.stale_image()?,
            leader_contact: self.leader_contact(),
        })
    }

    /// Like [`Self::read_stale`], but cheaper, because it does not determine the age of the state.
    pub fn stale_image(&self) -> Result<StateImage, Unavailable> {
        let applied_state = &self.components()?.applied_state;
        applied_state.commit_demand.record_stale_read();
        Ok(applied_state.image())
    }

    /// Returns the current time as the planner (which assigns work to workers) sees it: the timestamp that a
    /// new log entry would get. The log time of `image` (its latest entry timestamp) does not advance while
    /// nothing is written. Fails with [`Unavailable`] if this replica is not part of a cluster.
    pub fn planning_time(&self, image: &StateImage) -> Result<LogTime, Unavailable> {
        let now_ms = self.components()?.proposer.now_ms();
        Ok(LogTime(now_ms.max(image.log_time().0)))
    }

    /// Restarts the deadlines of a worker's assignments. The caller has checked that this replica leads, and
    /// that the assignments exist.
    pub fn record_progress(
        &self,
        worker: WorkerId,
        items: impl IntoIterator<Item = WorkItemId>,
    ) -> Result<(), Unavailable> {
        self.components()?.progress.add(worker, items);
        Ok(())
    }

    /// Waits for sessions of pool workers that the planner wants to be probed. Only one task may call it.
    pub async fn next_worker_probes(&self) -> Result<Vec<LeaseId>, Unavailable> {
        let requests = self.components()?.worker_probes.requests.clone();
        requests.wait().await;
        Ok(Vec::from_iter(requests.take()))
    }

    /// Reports to the planner that a session has responded to its probe.
    pub fn record_worker_response(&self, session: LeaseId) -> Result<(), Unavailable> {
        self.components()?.worker_probes.responses.add(session);
        Ok(())
    }

    /// Returns how many milliseconds this host's wall clock is ahead of log time; negative if it is behind.
    pub fn clock_skew_ms(&self) -> Result<i64, Unavailable> {
        Ok(self.components()?.proposer.clock.skew_ms())
    }

    /// Returns whether etcd authentication is enabled in the local state. Cheap enough to call on every
    /// request.
    #[must_use]
    pub fn kv_auth_is_on(&self) -> bool {
        self.components()
            .is_ok_and(|components| components.applied_state.kv_auth_is_on())
    }

    /// Watches metadata changes, starting at revision `from`. Fails with [`Unavailable`] if the replica is
    /// not part of a cluster, or has too many watchers.
    pub fn watch(&self, from: Revision) -> Result<Watcher, Unavailable> {
        self.components()?.watches.watch(from)
    }

    /// Returns whether this replica's data directory belongs to a cluster, but its state is not loaded yet.
    /// Cheap once it is.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        let directory_has_identity = || self.inner.store.facts().identity.is_some();
        matches!(self.components(), Err(Unavailable::NotLeader { .. })) && directory_has_identity()
    }

    /// Subscribes to the revision of the etcd keyspace. Each revision is published once it can be read. Waits
    /// until this replica is part of a cluster.
    pub async fn kv_revisions(&self) -> watch::Receiver<Revision> {
        let mut waiting = self.waiting();
        loop {
            if let Some(components) = self.inner.bootstrap.components() {
                return components.applied_state.subscribe_kv();
            }
            // `waiting` is updated one last time when the cluster forms. Its sender cannot be dropped here.
            let _ = waiting.changed().await;
        }
    }

    /// Returns the cluster id and this replica's node id, or `None` until it is part of a cluster.
    #[must_use]
    pub fn identity(&self) -> Option<(ClusterId, NodeId)> {
        let identity = &self.inner.bootstrap.components()?.identity;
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
    pub fn contact(&self) -> watch::Receiver<ContactState> {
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
            let found = self
                .inner
                .peer_table
                .peer_ips
                .verified_address(&member.client_address)?;
            Some((member.client_address.clone(), found.ip()))
        };
        self.inner.members.borrow().iter().filter_map(locate).collect()
    }

    /// Returns the handle for worker sessions. Fails with [`Unavailable`] if the replica is not part of a
    /// cluster yet, or a fault has stopped it.
    pub fn sessions(&self) -> Result<Sessions, Unavailable> {
        Ok(self.components()?.sessions.clone())
    }

    /// Returns the handle for elected roles (see `quorate run`). Fails with [`Unavailable`] if the replica is
    /// not part of a cluster yet, or a fault has stopped it.
    pub fn roles(&self) -> Result<RoleElections, Unavailable> {
        Ok(self.components()?.roles.clone())
    }

    /// Allocates timestamps. For each count (1 to
    /// [`TIMESTAMPS_PER_REQUEST_MAX`](quorate_types::limits::TIMESTAMPS_PER_REQUEST_MAX)), returns the first
    /// of that many consecutive timestamps. They are greater than every timestamp that any leader issued
    /// before this call. Safe to retry after an error. [`TimestampError`] is returned in the inner result.
    pub async fn take_timestamps(
        &self,
        counts: &[u32],
        deadline: Instant,
    ) -> Result<Result<Vec<Timestamp>, TimestampError>, Unavailable> {
        self.started_components(deadline)
            .await?
            .timestamps
            .take(counts, deadline)
            .await
    }

    /// Allocates `count` (1 to [`IDS_PER_REQUEST_MAX`](quorate_types::limits::IDS_PER_REQUEST_MAX))
    /// consecutive ids and returns the first. No id is ever allocated twice. Safe to retry after an error. A
    /// rejection is returned in the inner result.
    pub async fn take_ids(
        &self,
        count: u64,
        deadline: Instant,
    ) -> Result<Result<u64, Rejection>, Unavailable> {
        let components = self.started_components(deadline).await?;
        components.ids.take(count, deadline).await
    }

    /// Transfers leadership to `to`, or to the up-to-date voter with the highest priority, and waits until another replica is the
    /// leader. Fails with [`TransferError`] if the transfer cannot start or does not finish before
    /// `deadline`.
    pub async fn transfer_leadership(
        &self,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<Leadership, TransferError> {
        let components = self.components().map_err(|_| TransferError::NotLeader)?;
        let transfers = &components.consensus.transfers;
        transfers.transfer_leadership(to, deadline).await
    }

    /// Changes the membership in one joint-consensus change on the leader, and waits until it is committed. A
    /// leader that is asked to remove itself transfers leadership and returns [`MemberError::NotLeader`];
    /// retry on the new leader.
    pub async fn change_members(&self, change: MemberChange) -> Result<(), MemberError> {
        let components = self.components().map_err(|_| MemberError::NotLeader)?;
        components.member_manager.change(change).await
    }

    /// Changes the membership from any replica, in one joint-consensus change, and waits until it is
    /// committed. Returns the resulting members, each with whether it is a voter. If there is no leader,
    /// waits for one until `deadline`. The change is idempotent, so it is safe to retry.
    pub async fn change_members_anywhere(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<Vec<(Member, bool)>, MemberError> {
        let components = self.started_components(deadline).await.map_err(to_member_error)?;
        components.member_changes.change(change, deadline).await
    }

    /// Returns the committed members as this replica knows them, each with whether it is a voter. After
    /// [`Self::read_anywhere`], the list is at least as recent as that read. Fails with [`Unavailable`] if
    /// the replica is not part of a cluster yet, or has stopped.
    pub async fn committed_members(&self) -> Result<Vec<(Member, bool)>, Unavailable> {
        let members = self.components()?.consensus.committed_members().await;
        members.ok_or(Unavailable::Stopped)
    }

    /// Returns the time since this replica last heard from the leader: zero on the leader, `None` if it never
    /// has or is far behind.
    #[must_use]
    pub fn leader_contact(&self) -> Option<Duration> {
        let components = self.inner.bootstrap.components()?;
        if self.inner.leadership.borrow().is_me {
            return Some(Duration::ZERO);
        }
        let since_contact = components.consensus.observations.time_since_append();
        since_contact.filter(|_| components.has_caught_up())
    }

    pub(crate) fn inner(&self) -> &ReplicaInner {
        &self.inner
    }
}

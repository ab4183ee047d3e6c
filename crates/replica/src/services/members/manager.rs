//! Applies membership changes on the leader, one at a time.
//!
//! It also completes a joint change that an earlier leader began, and replaces a voter that lost its data
//! directory with the learner of the same name, once the learner has caught up. A change that is not
//! committed within [`CHANGE_TIMEOUT`] has an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_coordinator::{AllocId, CoordinatorReply};
use quorate_kv::KvCommand;
use quorate_machine::{Command, Reply, StateImage};
use quorate_types::{BootId, Member, NodeId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::base::config::MemberConfig;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::membership::pending::{self, PendingStep};
use crate::consensus::membership::plan::{self, Admission, ChangeStep, ClusterView};
use crate::consensus::membership::{
    JoinError, JoiningReplica, MemberChange, MemberError, Relocation, attributes, relocation,
};
use crate::consensus::transport::identify::identify_peer;
use crate::consensus::{Consensus, MembershipEdit};
use crate::requests::proposer::Proposer;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::state::applied::AppliedState;

/// The limit on waiting requests. Further ones are rejected as busy.
const REQUESTS_MAX: usize = 16;
/// The leader stops waiting for a change after this time. The change may still commit.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const LEARNER_WAIT_MAX: Duration = Duration::from_secs(2);
const LEARNER_POLL_INTERVAL: Duration = Duration::from_millis(10);

type ResultSender<T, E = MemberError> = oneshot::Sender<Result<T, E>>;

enum Request {
    Admit(JoiningReplica, ResultSender<NodeId, JoinError>),
    Change(MemberChange, ResultSender<()>),
    Publish(Member, BootId, ResultSender<()>),
}

#[derive(Clone)]
pub(crate) struct MemberManager(mpsc::Sender<Request>);

impl MemberManager {
    /// Adds a joining replica as a learner, and returns its node id once the change is committed.
    pub(crate) async fn admit(&self, applicant: JoiningReplica) -> Result<NodeId, JoinError> {
        self.call(|done| Request::Admit(applicant, done)).await
    }

    /// Changes voters and members, and returns once the change is committed.
    pub(crate) async fn change(&self, change: MemberChange) -> Result<(), MemberError> {
        self.call(|done| Request::Change(change, done)).await
    }

    /// Records a member's configured name and addresses. `boot` identifies the process that reports them.
    pub(crate) async fn publish(&self, member: Member, boot: BootId) -> Result<(), MemberError> {
        self.call(|done| Request::Publish(member, boot, done)).await
    }

    async fn call<T, E: From<MemberError>>(
        &self,
        request: impl FnOnce(ResultSender<T, E>) -> Request,
    ) -> Result<T, E> {
        let (done, outcome) = oneshot::channel();
        match self.0.try_send(request(done)) {
            Ok(()) => outcome.await.map_err(|_| MemberError::Stopped)?,
            Err(mpsc::error::TrySendError::Full(_)) => Err(MemberError::Busy.into()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(MemberError::Stopped.into()),
        }
    }
}

pub(crate) struct MemberManagerTask {
    pub(crate) consensus: Consensus,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) proposer: Proposer,
    pub(crate) barrier: ReadBarrier,
    pub(crate) applied_state: AppliedState,
    pub(crate) etcd_membership: bool,
    /// This replica's addresses, until it has led and recorded them if it is alone. That happens once, so that it
    /// does not undo a later `member update`.
    pub(crate) unrecorded: Option<MemberConfig>,
}

impl MemberManagerTask {
    /// Returns the handle, and the future that serves it until `stop`.
    pub(crate) fn start(self, stop: CancellationToken) -> (MemberManager, impl Future<Output = ()>) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        (MemberManager(sender), self.run(requests, stop))
    }

    async fn run(mut self, mut requests: mpsc::Receiver<Request>, stop: CancellationToken) {
        let mut ticks = interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut leadership = self.leadership.clone();
        loop {
            let is_serving = leadership.borrow_and_update().serving;
            let request = tokio::select! {
                Some(request) = requests.recv() => Some(request),
                _ = ticks.tick(), if is_serving => None,
                Ok(()) = leadership.changed(), if !is_serving => {
                    ticks.reset();
                    continue;
                }
                () = stop.cancelled() => return,
            };
            // If this replica stops during a change, the next leader finishes it.
            tokio::select! {
                () = self.serve(request) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    async fn serve(&mut self, request: Option<Request>) {
        // This comes before any admission, so that no new member learns an old address.
        if let Err(error) = self.record_addresses_if_alone().await {
            tracing::debug!(%error, "could not record this replica's addresses");
        }
        // The caller may have given up. That does not undo the change.
        match request {
            Some(Request::Admit(applicant, done)) => _ = done.send(self.admit(&applicant).await),
            Some(Request::Change(change, done)) => _ = done.send(self.change(&change).await),
            Some(Request::Publish(member, boot, done)) => _ = done.send(self.publish(member, boot).await),
            None => self.on_tick().await,
        }
    }

    async fn record_addresses_if_alone(&mut self) -> Result<(), MemberError> {
        if let Some(configured) = &self.unrecorded
            && let Some(member) = attributes::moved_sole_member(&self.view()?, configured)
        {
            let nodes = BTreeMap::from([(member.node, member.clone())]);
            self.commit(MembershipEdit::SetNodes(nodes)).await?;
            tracing::info!(%member, "recorded the new addresses of the only member");
        }
        self.unrecorded = None;
        Ok(())
    }

    fn is_serving(&self) -> bool {
        self.leadership.borrow().serving
    }

    async fn admit(&self, applicant: &JoiningReplica) -> Result<NodeId, JoinError> {
        self.finish_joint_change().await?;
        let view = self.view()?;
        let after = match plan::admit(&view, applicant)? {
            Admission::AlreadyMember(node) => return Ok(node),
            Admission::AddLearner { stale_learners } => stale_learners,
        };
        // If an operator has added this replica in advance, it gets the node id that was reserved then.
        let reserved = {
            let state = self.current_state().await?;
            pending::authorize(
                &view,
                &state.pending_members(),
                applicant,
                state.kv_auth().is_on(),
            )?
        };
        if !after.is_empty() {
            self.drop_pending(&view, &after).await?;
            self.commit(MembershipEdit::RemoveNodes(after)).await?;
        }
        let node = match reserved {
            Some(node) => node,
            None => self.allocate_node_id(&view).await?,
        };
        let member = applicant.member(node);
        self.commit(MembershipEdit::AddNodes(BTreeMap::from([(node, member.clone())])))
            .await?;
        tracing::info!(%member, "added a member as a learner");
        Ok(node)
    }

    async fn change(&self, change: &MemberChange) -> Result<(), MemberError> {
        self.finish_joint_change().await?;
        if let Some(relocation) = &change.relocate {
            self.relocate(relocation).await?;
        }
        let (view, step) = self.next_step(change).await?;
        match step {
            ChangeStep::Nothing => self.drop_pending(&view, &change.remove).await,
            ChangeStep::TransferLeadership { to } => {
                if !view.voters.contains(&to) {
                    tracing::info!(member = %names(&view, &BTreeSet::from([to])), "promoting the next leader");
                    self.commit(MembershipEdit::AddVoterIds(BTreeSet::from([to])))
                        .await?;
                }
                Err(self.transfer_leadership(Some(to)).await)
            }
            ChangeStep::Change {
                voters,
                remove_learners,
            } => {
                self.drop_pending(&view, &change.remove).await?;
                tracing::info!(from = %names(&view, &view.voters), to = %names(&view, &voters), "changing the voters");
                if voters != view.voters {
                    self.commit(MembershipEdit::ReplaceAllVoters(voters.clone()))
                        .await?;
                }
                if !remove_learners.is_empty() {
                    self.commit(MembershipEdit::RemoveNodes(remove_learners)).await?;
                }
                tracing::info!(voters = %names(&view, &voters), "membership changed");
                Ok(())
            }
        }
    }

    /// Plans `change`, after a short wait for a connected learner that seems to be behind. A new leader, such as the
    /// successor of one that is being replaced, first has to find out where each log ends.
    async fn next_step(&self, change: &MemberChange) -> Result<(ClusterView, ChangeStep), MemberError> {
        let deadline = Instant::now() + LEARNER_WAIT_MAX;
        loop {
            let view = self.view()?;
            match plan::change(&view, change) {
                Err(MemberError::Behind { node, .. })
                    if view.connected.contains(&node) && Instant::now() < deadline => {}
                step => return Ok((view, step?)),
            }
            sleep(LEARNER_POLL_INTERVAL).await;
        }
    }

    /// Reads after a ReadIndex round, so that a deposed leader cannot admit a replica based on stale state.
    async fn current_state(&self) -> Result<StateImage, MemberError> {
        let passed = self.barrier.wait(Instant::now() + CHANGE_TIMEOUT).await;
        let confirmed = passed.map_err(|_| MemberError::NotLeader)?;
        Ok(self.applied_state.image_with(confirmed.index))
    }

    /// Removes the pending members (added by an operator, but not fully joined) among `leaving`.
    async fn drop_pending(&self, view: &ClusterView, leaving: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        let pending = self.applied_state.image().pending_members();
        for node in pending::records_to_delete(view, &pending, leaving) {
            self.remove_pending(node).await?;
        }
        Ok(())
    }

    async fn remove_pending(&self, node: NodeId) -> Result<(), MemberError> {
        let command = Command::Kv(KvCommand::RemovePendingMember { node });
        match self
            .proposer
            .propose(&command, None, Instant::now() + CHANGE_TIMEOUT)
            .await
        {
            Ok(_) => Ok(()),
            Err(Unavailable::NotLeader { .. }) => Err(MemberError::NotLeader),
            Err(_) => Err(MemberError::OutcomeUnknown),
        }
    }

    async fn relocate(&self, request: &Relocation) -> Result<(), MemberError> {
        let view = self.view()?;
        let Some(member) = relocation::moved_member(&view, request)? else {
            return Ok(());
        };
        // Skip the reachability check for a single member in etcd mode: as in etcd, its address is updated
        // before it restarts there, and no peer has to reach it.
        if !self.etcd_membership || view.members.len() > 1 {
            let responding =
                relocation::responding_voters(&view, &member, &self.consensus.peers.network()).await;
            if relocation::next_step(&view, member.node, &responding)?
                == relocation::MoveStep::TransferLeadership
            {
                return Err(self.transfer_leadership(None).await);
            }
        }
        let nodes = BTreeMap::from([(member.node, member.clone())]);
        self.commit(MembershipEdit::SetNodes(nodes)).await?;
        tracing::info!(%member, "changed a member's address");
        Ok(())
    }

    async fn publish(&self, member: Member, boot: BootId) -> Result<(), MemberError> {
        self.finish_joint_change().await?;
        let view = self.view()?;
        if !attributes::needs_write(&view, &member)? {
            return Ok(());
        }
        // Check that this very process responds at the address. Otherwise a process on a copy of the data
        // directory could replace the real member's addresses with its own.
        if view.members.len() > 1 {
            let found = identify_peer(
                &member.name,
                &member.peer_address,
                &self.consensus.peers.network(),
            )
            .await;
            if !found.is_ok_and(|found| found.boot == Some(boot)) {
                return Err(MemberError::Address(format!(
                    "the leader does not reach this process at {}",
                    member.peer_address
                )));
            }
        }
        let nodes = BTreeMap::from([(member.node, member.clone())]);
        self.commit(MembershipEdit::SetNodes(nodes)).await?;
        tracing::info!(
            %member,
            clients = member.client_address,
            liveness = member.liveness_address,
            "recorded a member's name, addresses and data directory"
        );
        Ok(())
    }

    /// Transfers leadership. Returns the error for the caller, which then retries at the new leader.
    async fn transfer_leadership(&self, to: Option<NodeId>) -> MemberError {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        match self.consensus.transfers.transfer_leadership(to, deadline).await {
            Ok(_) => MemberError::NotLeader,
            Err(error) => {
                tracing::warn!(%error, "could not transfer leadership, which must happen before this leader is removed or \
                     changes its address");
                MemberError::OutcomeUnknown
            }
        }
    }

    /// Periodically continues membership changes that are unfinished.
    async fn on_tick(&self) {
        if !self.is_serving() {
            return;
        }
        if let Err(error) = self.continue_pending_changes().await {
            tracing::debug!(%error, "could not complete a pending membership change; retrying");
        }
    }

    async fn continue_pending_changes(&self) -> Result<(), MemberError> {
        self.finish_joint_change().await?;
        let view = self.view()?;
        // All moves are written at once, because members may have swapped their addresses.
        let moves = &self.consensus.peer_table.moves;
        let moved = view.members.values().filter_map(|member| moves.moved(member));
        let moved: BTreeMap<_, _> = moved.map(|member| (member.node, member)).collect();
        if !moved.is_empty() {
            let members = names(&view, &moved.keys().copied().collect());
            tracing::info!(%members, "recording the new addresses of members that have moved");
            return self.commit(MembershipEdit::SetNodes(moved)).await;
        }
        if let Some(replacement) = plan::voter_replacement(&view) {
            return self.change(&replacement).await;
        }
        if let Some(removal) = plan::abandoned_replacement(&view) {
            return self.change(&removal).await;
        }
        let pending = self.applied_state.image().pending_members();
        match pending::next_step(&view, &pending) {
            Some(PendingStep::Promote(promotion)) => self.change(&promotion).await,
            Some(PendingStep::Complete(node)) => self.remove_pending(node).await,
            None => Ok(()),
        }
    }

    async fn finish_joint_change(&self) -> Result<(), MemberError> {
        if !self.consensus.is_changing_voters() {
            return Ok(());
        }
        if !self.is_serving() {
            return Err(MemberError::NotLeader);
        }
        // An empty change makes Raft take the second step, out of the joint configuration.
        self.commit(MembershipEdit::AddVoterIds(BTreeSet::new())).await
    }

    /// Commits one change. A change of voters takes two steps, through a joint configuration. Removed voters
    /// do not stay as learners.
    async fn commit(&self, change: MembershipEdit) -> Result<(), MemberError> {
        let written = timeout(CHANGE_TIMEOUT, self.consensus.change_membership(change)).await;
        written.unwrap_or(Err(MemberError::OutcomeUnknown))
    }

    /// Allocates a node id that was never used. The initial members have small ids, and all others come from
    /// the cluster's id counter.
    async fn allocate_node_id(&self, view: &ClusterView) -> Result<NodeId, MemberError> {
        let mut count = 1;
        loop {
            let deadline = Instant::now() + CHANGE_TIMEOUT;
            let result = self
                .proposer
                .propose(&Command::from(AllocId { count }), None, deadline)
                .await;
            // An id that was allocated and not used is simply skipped.
            let Ok(Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated { first, count: len }))) =
                result.map(|result| result.outcome)
            else {
                return Err(MemberError::NotLeader);
            };
            match plan::unused_node_id(view, first + (len - 1)) {
                Ok(node) => return Ok(node),
                Err(needed) => count = needed, // Allocate more, to pass the initial members' ids.
            }
        }
    }

    fn view(&self) -> Result<ClusterView, MemberError> {
        if !self.is_serving() {
            return Err(MemberError::NotLeader);
        }
        Ok(self.consensus.membership_view())
    }
}

fn names(view: &ClusterView, nodes: &BTreeSet<NodeId>) -> String {
    let named = |node: &NodeId| match view.members.get(node) {
        Some(member) => format!("{} (node {node})", member.name),
        None => format!("node {node}"),
    };
    let names: Vec<String> = nodes.iter().map(named).collect();
    names.join(", ")
}

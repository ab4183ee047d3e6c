//! The leader's hand on the membership: admissions, changes, and what an earlier leader left unfinished.
//!
//! Promises: one thing at a time, each seen through to its commit or given up as "not known" after [`CHANGE_TIMEOUT`];
//! a joint change that a leader left half-way is finished by the next; a replica that came back with an empty directory
//! takes the place of the voter of its name as soon as it has caught up, in one joint change. Followers change nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use quorate_host::Network;
use quorate_machine::{AllocId, Command, Image, Reply};
use quorate_types::{Member, NodeId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::pending::{self, Progress};
use super::plan::{self, Admission, Step, View};
use super::{Applicant, JoinError, MemberChange, MemberError, Relocation, relocation};
use crate::barrier::Barrier;
use crate::failover::transfer::Transfers;
use crate::leadership::Leadership;
use crate::liveness::board::Board;
use crate::proposer::Proposer;
use crate::published::Published;
use crate::raft::types::{Raft, TypeConfig};
use crate::unavailable::Unavailable;

/// Requests that wait at once; more are told to come again.
const REQUESTS_MAX: usize = 16;
/// A change that is not committed within this time is given up; it may still come about.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two looks at what is left to do.
const LOOK_EVERY: Duration = Duration::from_millis(200);

type Done<T, E = MemberError> = oneshot::Sender<Result<T, E>>;

enum Request {
    Admit(Applicant, Done<NodeId, JoinError>),
    Change(MemberChange, Done<()>),
}

/// Asks for changes; cheap to clone.
#[derive(Clone)]
pub(crate) struct Members(mpsc::Sender<Request>);

impl Members {
    /// Makes the applicant a learner and gives its node id, once that is committed.
    pub(crate) async fn admit(&self, applicant: Applicant) -> Result<NodeId, JoinError> {
        self.ask(|done| Request::Admit(applicant, done)).await
    }

    /// Changes voters and members, and answers once that is committed.
    pub(crate) async fn change(&self, change: MemberChange) -> Result<(), MemberError> {
        self.ask(|done| Request::Change(change, done)).await
    }

    async fn ask<T, E: From<MemberError>>(
        &self,
        request: impl FnOnce(Done<T, E>) -> Request,
    ) -> Result<T, E> {
        let (done, outcome) = oneshot::channel();
        match self.0.try_send(request(done)) {
            Ok(()) => outcome.await.map_err(|_| MemberError::Stopped)?,
            Err(mpsc::error::TrySendError::Full(_)) => Err(MemberError::Busy.into()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(MemberError::Stopped.into()),
        }
    }
}

/// Applies membership changes, one at a time.
pub(crate) struct MembersTask {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) board: Arc<Board>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) proposer: Proposer,
    pub(crate) barrier: Barrier,
    pub(crate) published: Published,
    pub(crate) transfers: Transfers,
    pub(crate) network: Arc<dyn Network>,
}

impl MembersTask {
    /// Returns the handle, and the future that serves it until `stop`.
    pub(crate) fn start(self, stop: CancellationToken) -> (Members, impl Future<Output = ()>) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        (Members(sender), self.run(requests, stop))
    }

    async fn run(self, mut requests: mpsc::Receiver<Request>, stop: CancellationToken) {
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let request = tokio::select! {
                Some(request) = requests.recv() => Some(request),
                _ = looks.tick() => None,
                () = stop.cancelled() => return,
            };
            // A change that is under way when the replica stops is finished by whoever leads then.
            tokio::select! {
                () = self.serve(request) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    async fn serve(&self, request: Option<Request>) {
        // Who asked may have given up; the change stands all the same.
        match request {
            Some(Request::Admit(applicant, done)) => _ = done.send(self.admit(&applicant).await),
            Some(Request::Change(wish, done)) => _ = done.send(self.change(&wish).await),
            None => self.look().await,
        }
    }

    fn serves(&self) -> bool {
        self.leadership.borrow().serving
    }

    async fn admit(&self, applicant: &Applicant) -> Result<NodeId, JoinError> {
        self.finish().await?;
        let view = self.view()?;
        let after = match plan::admit(&view, applicant)? {
            Admission::Member(node) => return Ok(node),
            Admission::Admit { after } => after,
        };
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
            self.withdraw(&view, &after).await?;
            self.write(ChangeMembers::RemoveNodes(after)).await?;
        }
        let node = match reserved {
            Some(node) => node,
            None => self.new_id(&view).await?,
        };
        let member = applicant.member(node);
        self.write(ChangeMembers::AddNodes(BTreeMap::from([(node, member.clone())])))
            .await?;
        tracing::info!(%member, "added a member as a learner");
        Ok(node)
    }

    async fn change(&self, wish: &MemberChange) -> Result<(), MemberError> {
        self.finish().await?;
        if let Some(wish) = &wish.relocate {
            self.relocate(wish).await?;
        }
        let view = self.view()?;
        match plan::change(&view, wish)? {
            Step::Nothing => self.withdraw(&view, &wish.remove).await,
            Step::HandOver { to } => {
                if !view.voters.contains(&to) {
                    tracing::info!(member = %names(&view, &BTreeSet::from([to])), "promoting the next leader");
                    self.write(ChangeMembers::AddVoterIds(BTreeSet::from([to])))
                        .await?;
                }
                Err(self.hand_over(Some(to)).await)
            }
            Step::Change { voters, forget } => {
                self.withdraw(&view, &wish.remove).await?;
                tracing::info!(from = %names(&view, &view.voters), to = %names(&view, &voters), "changing the voters");
                if voters != view.voters {
                    self.write(ChangeMembers::ReplaceAllVoters(voters.clone()))
                        .await?;
                }
                if !forget.is_empty() {
                    self.write(ChangeMembers::RemoveNodes(forget)).await?;
                }
                tracing::info!(voters = %names(&view, &voters), "membership changed");
                Ok(())
            }
        }
    }

    /// The state behind a read barrier: a deposed leader must not admit a replica by an old one.
    async fn current_state(&self) -> Result<Image, MemberError> {
        let passed = self.barrier.pass(Instant::now() + CHANGE_TIMEOUT).await;
        let passage = passed.map_err(|_| MemberError::NotLeader)?;
        Ok(self.published.image_with(passage.index))
    }

    /// Removes the pending members among `leaving`.
    async fn withdraw(&self, view: &View, leaving: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        let pending = self.published.image().pending_members();
        for node in pending::withdrawn(view, &pending, leaving) {
            self.remove_pending(node).await?;
        }
        Ok(())
    }

    async fn remove_pending(&self, node: NodeId) -> Result<(), MemberError> {
        let command = Command::RemovePendingMember { node };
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

    async fn relocate(&self, wish: &Relocation) -> Result<(), MemberError> {
        let view = self.view()?;
        let Some(member) = relocation::moved(&view, wish)? else {
            return Ok(());
        };
        let answering = relocation::answering(&view, &member, &self.network).await;
        if relocation::step(&view, member.node, &answering)? == relocation::Step::HandOver {
            return Err(self.hand_over(None).await);
        }
        let nodes = BTreeMap::from([(member.node, member.clone())]);
        self.write(ChangeMembers::SetNodes(nodes)).await?;
        tracing::info!(%member, "changed a member's address");
        Ok(())
    }

    /// Lets another lead, and gives what the caller is told: whoever leads then is asked next.
    async fn hand_over(&self, to: Option<NodeId>) -> MemberError {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        match self.transfers.hand_over(to, deadline).await {
            Ok(_) => MemberError::NotLeader,
            Err(error) => {
                tracing::warn!(%error, "could not transfer leadership, which must happen before this leader is removed or \
                     changes its address");
                MemberError::OutcomeUnknown
            }
        }
    }

    /// What no request asks for.
    async fn look(&self) {
        if !self.serves() {
            return;
        }
        if let Err(error) = self.advance().await {
            tracing::debug!(%error, "could not complete a pending membership change; retrying");
        }
    }

    async fn advance(&self) -> Result<(), MemberError> {
        self.finish().await?;
        let view = self.view()?;
        if let Some(replacement) = plan::successor(&view) {
            return self.change(&replacement).await;
        }
        let pending = self.published.image().pending_members();
        match pending::progress(&view, &pending) {
            Some(Progress::Promote(promotion)) => self.change(&promotion).await,
            Some(Progress::Complete(node)) => self.remove_pending(node).await,
            None => Ok(()),
        }
    }

    /// Completes a joint change that was left half-way.
    async fn finish(&self) -> Result<(), MemberError> {
        if crate::raft::membership::effective(&self.raft)
            .get_joint_config()
            .len()
            < 2
        {
            return Ok(());
        }
        if !self.serves() {
            return Err(MemberError::NotLeader);
        }
        // A change to what it leads to already: openraft takes the second step alone.
        self.write(ChangeMembers::AddVoterIds(BTreeSet::new())).await
    }

    /// Writes one change; of voters as a joint change in two steps. Removed voters are forgotten.
    async fn write(&self, change: ChangeMembers<NodeId, Member>) -> Result<(), MemberError> {
        let written = timeout(CHANGE_TIMEOUT, self.raft.change_membership(change, false)).await;
        match written {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(refused(error)),
            Err(_) => Err(MemberError::OutcomeUnknown),
        }
    }

    /// An id that no replica ever had: the first members have small ones, all others come from the cluster's counter.
    async fn new_id(&self, view: &View) -> Result<NodeId, MemberError> {
        let mut count = 1;
        loop {
            let deadline = Instant::now() + CHANGE_TIMEOUT;
            let decided = self
                .proposer
                .propose(&Command::AllocId(AllocId { count }), None, deadline)
                .await;
            // An id that was allocated and not used is lost, which harms nothing.
            let Ok(Ok(Reply::IdsAllocated { first, count: given })) = decided.map(|decided| decided.outcome)
            else {
                return Err(MemberError::NotLeader);
            };
            match plan::fresh_id(view, first + (given - 1)) {
                Ok(node) => return Ok(node),
                Err(more) => count = more,
            }
        }
    }

    /// The group as this leader sees it.
    fn view(&self) -> Result<View, MemberError> {
        if !self.serves() {
            return Err(MemberError::NotLeader);
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let members: BTreeMap<NodeId, Member> = membership
            .nodes()
            .map(|(node, member)| (*node, member.clone()))
            .collect();
        let matched = metrics.replication.unwrap_or_default();
        let others = || members.keys().copied().filter(|node| *node != self.me);
        Ok(View {
            me: self.me,
            voters: membership.get_joint_config().last().cloned().unwrap_or_default(),
            last: metrics.last_log_index.unwrap_or(0),
            matched: others()
                .filter_map(|node| Some((node, matched.get(&node)?.as_ref()?.index())))
                .collect(),
            linked: others()
                .filter(|node| self.board.peer(*node).linked.is_some())
                .collect(),
            members,
        })
    }
}

fn refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MemberError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => MemberError::NotLeader,
        RaftError::APIError(error) => {
            // Its rules are ours, and they have been checked; what is left is a race with a change of leader.
            tracing::debug!(%error, "Raft rejected a membership change");
            MemberError::Busy
        }
        RaftError::Fatal(_) => MemberError::Stopped,
    }
}

/// The names and ids of `nodes`, for log lines.
fn names(view: &View, nodes: &BTreeSet<NodeId>) -> String {
    let named = |node: &NodeId| match view.members.get(node) {
        Some(member) => format!("{} (node {node})", member.name),
        None => format!("node {node}"),
    };
    let names: Vec<String> = nodes.iter().map(named).collect();
    names.join(", ")
}

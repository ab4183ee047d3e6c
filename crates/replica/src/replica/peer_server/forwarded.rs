//! Serves the writes, reads and lease requests that followers forward to the leader.
//!
//! A replica that does not lead rejects them at once. A command is decoded and stamped with the leader's clock before it is
//! proposed, so an entry that this build cannot apply never reaches the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use quorate_machine::Command;
use quorate_types::{Index, NodeId};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::base::unavailable::Unavailable;
use crate::replica::group::Group;
use crate::requests::messages::{Answered, Proposal, Proposed};
use crate::requests::read_index::conditional::Conditional;
use crate::services::leases::kv::{LeaseRequest, LeaseStatus};

/// Messages of one asker whose proposals are under way at once; the next one waits to be read.
const MESSAGES_MAX: usize = 64;

/// Proposes what comes; gives the places of the proposals, counted from the first one on, and what became of them, as it becomes known. Ends with
/// the first message that cannot be read.
pub(crate) fn propose(
    group: Arc<Group>,
    messages: impl Stream<Item = Result<Vec<Proposal>, Status>> + Send + 'static,
) -> impl Stream<Item = Result<Answered, Status>> + Send + 'static {
    let mut count = 0;
    let numbered = messages.map_ok(move |proposals| {
        let first = count;
        count += proposals.len();
        (first, proposals)
    });
    numbered.flat_map_unordered(MESSAGES_MAX, move |message| match message {
        Ok((first, proposals)) => propose_all(&group, first, proposals).map(Ok).left_stream(),
        Err(status) => stream::iter([Err(status)]).right_stream(),
    })
}

fn propose_all(
    group: &Arc<Group>,
    first: usize,
    proposals: Vec<Proposal>,
) -> FuturesUnordered<impl Future<Output = Answered> + Send + use<>> {
    let arrived = Instant::now();
    let outcomes = (first..).zip(proposals).map(|(place, proposal)| {
        let group = Arc::clone(group);
        async move { (place, propose_one(&group, proposal, arrived).await) }
    });
    outcomes.collect()
}

async fn propose_one(group: &Group, proposal: Proposal, arrived: Instant) -> Result<Proposed, Unavailable> {
    lead(group)?;
    let Some((command, request)) = Command::decode(&proposal.entry) else {
        // Of a later release, most likely: while replicas are being replaced, the next leader may know it.
        tracing::warn!("a follower forwarded a command that this build does not know; it was not proposed");
        let term = group.leadership.borrow().term;
        return Err(Unavailable::NotLeader { term, leader: None });
    };
    let deadline = arrived + proposal.patience;
    let decided = group.proposer.propose(&command, request, deadline).await?;
    Ok(Proposed {
        index: decided.index,
        outcome: Some(decided.outcome),
    })
}

/// The index that a state must have applied to be new enough for a read that arrived before this call. `vouching` is the member who asks, if
/// it will heed what the answer hangs on.
pub(crate) async fn read_index(
    group: &Group,
    vouching: Option<NodeId>,
    patience: Duration,
) -> Result<Conditional<Index>, Unavailable> {
    lead(group)?;
    if let Some(asker) = vouching
        && let Some(said) = group.two_node.read_index(asker).await
    {
        return Ok(said);
    }
    let confirmed = group.barrier.pass(Instant::now() + patience).await?;
    Ok(Conditional {
        said: confirmed.index,
        if_follows: None,
    })
}

/// Renews leases of etcd's, or says how long they have. `vouches`: the follower `from` will check its own vote, as for a read.
pub(crate) async fn ask_leases(
    group: &Group,
    from: NodeId,
    vouches: bool,
    questions: &[LeaseRequest],
    patience: Duration,
) -> Result<Conditional<Vec<LeaseStatus>>, Unavailable> {
    let arrived = Instant::now();
    let Conditional { said, if_follows } = read_index(group, vouches.then_some(from), patience).await?;
    let applied = timeout_at(arrived + patience, group.applied_state.reached(said)).await;
    applied.map_err(|_| Unavailable::TimedOut)?;
    let said = group.kv_leases.answer(questions, Some(from), arrived)?;
    Ok(Conditional { said, if_follows })
}

fn lead(group: &Group) -> Result<(), Unavailable> {
    let leadership = group.leadership.borrow();
    match leadership.is_me {
        true => Ok(()),
        false => Err(Unavailable::not_leader(&leadership)),
    }
}

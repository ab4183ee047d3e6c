//! Serves the writes, reads and lease requests that followers forward to the leader.
//!
//! A replica that does not lead rejects them at once. A command is decoded and stamped with the leader's
//! clock before it is proposed, so an entry that this build cannot apply never reaches the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use quorate_machine::Command;
use quorate_types::{Index, NodeId};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::base::unavailable::Unavailable;
use crate::replica::components::Components;
use crate::requests::messages::{AppliedProposal, IndexedResult, Proposal};
use crate::requests::read_index::vote_dependent::VoteDependent;
use crate::services::leases::request::{LeaseRequest, LeaseStatus};

/// At most this many messages of one follower are proposed concurrently. Further ones are not read yet.
const MESSAGES_MAX: usize = 64;

/// Proposes each forwarded command, and yields its position in the stream with its result as soon as that is
/// known. Ends at the first message that cannot be read.
pub(crate) fn propose(
    components: Arc<Components>,
    messages: impl Stream<Item = Result<Vec<Proposal>, Status>> + Send + 'static,
) -> impl Stream<Item = Result<IndexedResult, Status>> + Send + 'static {
    let mut count = 0;
    let indexed = messages.map_ok(move |proposals| {
        let first = count;
        count += proposals.len();
        (first, proposals)
    });
    indexed.flat_map_unordered(MESSAGES_MAX, move |message| match message {
        Ok((first, proposals)) => propose_all(&components, first, proposals).map(Ok).left_stream(),
        Err(status) => stream::iter([Err(status)]).right_stream(),
    })
}

fn propose_all(
    components: &Arc<Components>,
    first: usize,
    proposals: Vec<Proposal>,
) -> FuturesUnordered<impl Future<Output = IndexedResult> + Send + use<>> {
    let arrived = Instant::now();
    let outcomes = (first..).zip(proposals).map(|(position, proposal)| {
        let components = Arc::clone(components);
        async move { (position, propose_one(&components, proposal, arrived).await) }
    });
    outcomes.collect()
}

async fn propose_one(
    components: &Components,
    proposal: Proposal,
    arrived: Instant,
) -> Result<AppliedProposal, Unavailable> {
    require_leader(components)?;
    let Some((command, request)) = Command::decode(&proposal.entry) else {
        // Most likely from a newer version. During a rolling upgrade, the next leader may know it.
        tracing::warn!("a follower forwarded a command that this build does not know; it was not proposed");
        let term = components.leadership.borrow().term;
        return Err(Unavailable::NotLeader { term, leader: None });
    };
    let deadline = arrived + proposal.timeout;
    let result = components.proposer.propose(&command, request, deadline).await?;
    Ok(AppliedProposal {
        index: result.index,
        outcome: Some(result.outcome),
    })
}

/// Returns the read index. `vote_checker` is the calling follower, if it will check on receipt that it still
/// follows this leader. If leader and follower are a majority, that check replaces the heartbeat round.
pub(crate) async fn read_index(
    components: &Components,
    vote_checker: Option<NodeId>,
    timeout: Duration,
) -> Result<VoteDependent<Index>, Unavailable> {
    require_leader(components)?;
    if let Some(follower) = vote_checker
        && components.applied_state.can_serve()
        && let Some(conditional) = components.two_node.read_index(follower).await
    {
        return Ok(conditional);
    }
    let confirmed = components.read_barrier.wait(Instant::now() + timeout).await?;
    Ok(VoteDependent {
        value: confirmed.index,
        required_vote: None,
    })
}

/// Serves forwarded lease requests. `checks_vote` is true if the follower `from` will check that it still
/// follows this leader, as in [`read_index`].
pub(crate) async fn serve_leases(
    components: &Components,
    from: NodeId,
    checks_vote: bool,
    requests: &[LeaseRequest],
    timeout: Duration,
) -> Result<VoteDependent<Vec<LeaseStatus>>, Unavailable> {
    let arrived = Instant::now();
    let VoteDependent {
        value: index,
        required_vote,
    } = read_index(components, checks_vote.then_some(from), timeout).await?;
    let applied = timeout_at(arrived + timeout, components.applied_state.wait_applied(index)).await;
    applied.map_err(|_| Unavailable::TimedOut)?;
    let value = components
        .kv_leases
        .serve_confirmed(requests, Some(from), arrived)?;
    Ok(VoteDependent { value, required_vote })
}

fn require_leader(components: &Components) -> Result<(), Unavailable> {
    let leadership = components.leadership.borrow();
    match leadership.is_me {
        true => Ok(()),
        false => Err(Unavailable::not_leader(&leadership)),
    }
}

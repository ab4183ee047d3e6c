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
use crate::replica::group::Group;
use crate::requests::messages::{IndexedResult, Proposal, Proposed};
use crate::requests::read_index::conditional::Conditional;
use crate::services::leases::request::{LeaseRequest, LeaseStatus};

/// At most this many messages of one follower are proposed concurrently. Further ones are not read yet.
const MESSAGES_MAX: usize = 64;

/// Proposes each forwarded command, and yields its position in the stream with its result as soon as that is
/// known. Ends at the first message that cannot be read.
pub(crate) fn propose(
    group: Arc<Group>,
    messages: impl Stream<Item = Result<Vec<Proposal>, Status>> + Send + 'static,
) -> impl Stream<Item = Result<IndexedResult, Status>> + Send + 'static {
    let mut count = 0;
    let indexed = messages.map_ok(move |proposals| {
        let first = count;
        count += proposals.len();
        (first, proposals)
    });
    indexed.flat_map_unordered(MESSAGES_MAX, move |message| match message {
        Ok((first, proposals)) => propose_all(&group, first, proposals).map(Ok).left_stream(),
        Err(status) => stream::iter([Err(status)]).right_stream(),
    })
}

fn propose_all(
    group: &Arc<Group>,
    first: usize,
    proposals: Vec<Proposal>,
) -> FuturesUnordered<impl Future<Output = IndexedResult> + Send + use<>> {
    let arrived = Instant::now();
    let outcomes = (first..).zip(proposals).map(|(position, proposal)| {
        let group = Arc::clone(group);
        async move { (position, propose_one(&group, proposal, arrived).await) }
    });
    outcomes.collect()
}

async fn propose_one(group: &Group, proposal: Proposal, arrived: Instant) -> Result<Proposed, Unavailable> {
    require_leader(group)?;
    let Some((command, request)) = Command::decode(&proposal.entry) else {
        // Most likely from a later release. During a rolling upgrade, the next leader may know it.
        tracing::warn!("a follower forwarded a command that this build does not know; it was not proposed");
        let term = group.leadership.borrow().term;
        return Err(Unavailable::NotLeader { term, leader: None });
    };
    let deadline = arrived + proposal.timeout;
    let result = group.proposer.propose(&command, request, deadline).await?;
    Ok(Proposed {
        index: result.index,
        outcome: Some(result.outcome),
    })
}

/// Returns the read index. `two_node_with` is the calling follower, if it will check on receipt that it still
/// follows this leader. If leader and follower are a majority, that check replaces the heartbeat round
/// (`barrier`), and the result is valid only if the follower's vote matches `if_follows`.
pub(crate) async fn read_index(
    group: &Group,
    two_node_with: Option<NodeId>,
    timeout: Duration,
) -> Result<Conditional<Index>, Unavailable> {
    require_leader(group)?;
    if let Some(follower) = two_node_with
        && let Some(conditional) = group.two_node.read_index(follower).await
    {
        return Ok(conditional);
    }
    let confirmed = group.barrier.wait(Instant::now() + timeout).await?;
    Ok(Conditional {
        value: confirmed.index,
        if_follows: None,
    })
}

/// Serves forwarded lease requests. `checks_vote` is true if the follower `from` will check that it still
/// follows this leader, as in [`read_index`].
pub(crate) async fn ask_leases(
    group: &Group,
    from: NodeId,
    checks_vote: bool,
    requests: &[LeaseRequest],
    timeout: Duration,
) -> Result<Conditional<Vec<LeaseStatus>>, Unavailable> {
    let arrived = Instant::now();
    let Conditional {
        value: index,
        if_follows,
    } = read_index(group, checks_vote.then_some(from), timeout).await?;
    let applied = timeout_at(arrived + timeout, group.applied_state.reached(index)).await;
    applied.map_err(|_| Unavailable::TimedOut)?;
    let value = group.kv_leases.serve_confirmed(requests, Some(from), arrived)?;
    Ok(Conditional { value, if_follows })
}

fn require_leader(group: &Group) -> Result<(), Unavailable> {
    let leadership = group.leadership.borrow();
    match leadership.is_me {
        true => Ok(()),
        false => Err(Unavailable::not_leader(&leadership)),
    }
}

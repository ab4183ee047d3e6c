//! Responds to heartbeats without waiting for the disk.
//!
//! openraft handles no message while it waits for a vote's sync, a truncation or space in the write queue, and
//! it responds to a new leader only when all earlier entries are synced. So slow disks at the followers would
//! stall reads and depose a healthy leader. Here a follower responds from its store's state, and passes the
//! heartbeat on in the background.
//!
//! Such a response acknowledges no entry. It only shows that the follower had not voted for a later candidate
//! when the heartbeat arrived, which is all that a read needs: a vote is always in the store before any peer
//! learns of it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use quorate_store::{LogState, Store};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::types::{LogId, TypeConfig};

type Request = AppendEntriesRequest<TypeConfig>;

/// An index that no log reaches.
const BEYOND_THE_LOG: u64 = u64::MAX / 2;
/// The timeout of a heartbeat that only renews the leader's lease. No heartbeat interval is shorter.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(20);

pub(crate) fn respond(
    raft: Raft,
    store: Arc<dyn Store>,
    requests: impl Stream<Item = Request>,
) -> impl Stream<Item = Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>> {
    let (latest, accepted) = watch::channel(None);
    tokio::spawn(forward_to_raft(raft.clone(), accepted));
    requests.flat_map(move |request| {
        if is_acceptable(&store.log_state(), &request) && latest.send(Some(request.clone())).is_ok() {
            return stream::iter([Ok(Ok(None))]).boxed(); // Success, acknowledging no entry.
        }
        raft.stream_append(stream::iter([request])).boxed()
    })
}

/// Whether the heartbeat can be acknowledged locally. If not, openraft reports a later vote or missing
/// entries.
fn is_acceptable(log: &LogState, request: &Request) -> bool {
    let leader = &request.vote.leader_id;
    let is_current = log
        .vote
        .is_none_or(|vote| (vote.term.0, vote.node) <= (leader.term, leader.node_id));
    let has_previous = request.prev_log_id.map(|id| id.index()) <= log.last.map(|last| last.index.0);
    request.entries.is_empty() && is_current && has_previous
}

/// Gives openraft the latest heartbeat, from which it takes the leader's lease and the commit index.
async fn forward_to_raft(raft: Raft, mut latest: watch::Receiver<Option<Request>>) -> Option<()> {
    loop {
        let request = next(&mut latest).await?;
        let mut synced = pin!(raft.append_entries(request));
        // Until the sync ends, send heartbeats that cannot match the log: openraft rejects them at once and
        // still renews the lease. Responses to matching heartbeats would pile up in memory.
        loop {
            let mut request = tokio::select! {
                biased;
                response = &mut synced => break response.ok().map(drop)?,
                request = next(&mut latest) => request?,
            };
            request.prev_log_id = Some(LogId::new(request.vote.leader_id, BEYOND_THE_LOG));
            let _ = timeout(RENEWAL_TIMEOUT, raft.append_entries(request)).await;
        }
    }
}

async fn next(latest: &mut watch::Receiver<Option<Request>>) -> Option<Request> {
    latest.changed().await.ok()?;
    latest.borrow_and_update().clone()
}

#[cfg(test)]
mod tests {
    use quorate_types::{Index, NodeId, Position, Term};

    use super::*;
    use crate::consensus::raft::types;

    #[test]
    fn a_follower_with_a_later_vote_or_shorter_log_does_not_acknowledge_locally() {
        let at = |index| Position {
            term: Term(4),
            leader: NodeId(2),
            index: Index(index),
        };
        let heartbeat = Request {
            vote: types::vote(Term(4), NodeId(2), true),
            prev_log_id: Some(types::log_id(at(9))),
            entries: Vec::new(),
            leader_commit: None,
        };
        for (name, (term, node), last, want) in [
            ("the same leader", (4, 2), Some(9), true),
            ("a longer log", (4, 2), Some(12), true),
            ("an earlier vote", (3, 3), Some(9), true),
            ("a later candidate of the term", (4, 3), Some(9), false),
            ("a later term", (5, 1), Some(9), false),
            ("a shorter log", (4, 2), Some(8), false),
            ("an empty log", (4, 2), None, false),
        ] {
            let log = LogState {
                vote: Some(quorate_store::Vote {
                    term: Term(term),
                    node: NodeId(node),
                    committed: false,
                }),
                last: last.map(at),
                ..LogState::default()
            };
            assert_eq!(is_acceptable(&log, &heartbeat), want, "{name}");
        }
    }
}

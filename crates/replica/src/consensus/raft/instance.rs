//! The running openraft instance, and queries for its vote and membership.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use quorate_types::{Member, NodeId};
use tokio::sync::watch;

use super::state_machine::StateMachine;
use super::types::{Membership, TypeConfig, Vote};

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

pub(crate) async fn current_vote(raft: &Raft) -> Result<Vote, Fatal<TypeConfig>> {
    raft.with_raft_state(|state| *state.vote_ref()).await
}

/// Waits until Raft's state is, or is not, that of a leader. Returns at once if Raft has stopped.
pub(crate) async fn wait_for_is_leader(raft: &Raft, wanted: bool) {
    let mut server = raft.server_metrics();
    while (server.borrow_and_update().state == ServerState::Leader) != wanted {
        if server.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until Raft stops. Returns the reason, unless the replica is `stopping` and has asked for it.
pub(crate) async fn wait_for_failure(
    raft: &Raft,
    stopping: watch::Receiver<bool>,
) -> Option<Fatal<TypeConfig>> {
    // Every channel closes with openraft's task, and this one rarely changes.
    let mut snapshots = raft.watch_snapshot_progress();
    while snapshots.next().await.is_ok() {}
    // A panic of that task leaves no error, and a panic of the state machine's task leaves `Stopped`.
    let running = raft.metrics().borrow_watched().running_state.clone();
    match running {
        Ok(()) | Err(Fatal::Stopped) => (!*stopping.borrow()).then_some(Fatal::Panicked),
        Err(fatal) => Some(fatal),
    }
}

/// The committed members, and whether each is a voter. During a joint change, a voter of either set counts.
/// Until the cluster's first entry is committed, returns the initial members.
pub(crate) async fn committed_members(raft: &Raft) -> Result<Vec<(Member, bool)>, Fatal<TypeConfig>> {
    let known = |state: &openraft::RaftState<TypeConfig>| {
        let known = &state.membership_state;
        (Arc::clone(known.committed()), Arc::clone(known.effective()))
    };
    let (committed, effective) = raft.with_raft_state(known).await?;
    let is_formed = committed.membership().nodes().next().is_some();
    let committed_members = if is_formed { committed } else { effective };
    let voters: BTreeSet<NodeId> = committed_members.membership().voter_ids().collect();
    let members = committed_members.membership().nodes();
    Ok(members
        .map(|(node, member)| (member.clone(), voters.contains(node)))
        .collect())
}

/// The name of member `node`, for log lines; its id if it is not a member.
pub(crate) fn member_name(raft: &Raft, node: NodeId) -> String {
    let server = raft.server_metrics();
    let server = server.borrow_watched();
    match server.membership_config.membership().get_node(&node) {
        Some(member) => member.name.to_string(),
        None => format!("node {node}"),
    }
}

/// The last membership in the log, committed or not.
pub(crate) fn effective_membership(raft: &Raft) -> Membership {
    raft.server_metrics()
        .borrow_watched()
        .membership_config
        .membership()
        .clone()
}

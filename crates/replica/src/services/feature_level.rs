//! Raises the cluster's feature level, which says what commands may be used.
//!
//! Below [`FEATURE_LEVEL_MIN`] a leader serves nothing, and commits that level without waiting for absent members.
//! A higher level needs every member's support, because a replica stops at an entry of an unknown level. Only a
//! new or restored cluster has no older release to wait for.

use std::time::Duration;

use quorate_machine::Command;
use quorate_state::feature::{FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use quorate_state::fencing::is_restored_between;
use quorate_types::{Member, Term};
use tokio::time::{Instant, timeout};

use super::context::JobContext;
use crate::consensus::term::{LeaderTerm, LeaderTermChange};

/// The interval between checks, unless a link to a peer changes.
const INTERVAL: Duration = Duration::from_millis(250);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The members of a new cluster have just formed it, so their links are about to come up.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Raises the level whenever possible, until it is the highest. Cancel it when `term` ends.
pub(crate) async fn run(context: JobContext, term: Term) {
    let Some(change) = wait_for_first_entry(&context, term).await else {
        return;
    };
    // Also if an earlier leader of the restored cluster was replaced before it could raise the level.
    let is_restored = is_restored_between(change.last_write_term, term);
    let proposer = context.proposer.ahead_of_clients();
    let (started, mut peer_changes) = (Instant::now(), context.peer_table.subscribe());
    loop {
        let current = context.applied_state.feature_level();
        if current == FEATURE_LEVEL_MAX {
            return;
        }
        // What a member that has not reported is taken to support.
        let assumed = if is_restored {
            Some(FEATURE_LEVEL_MAX)
        } else if current == FEATURE_LEVEL_FIRST {
            (started.elapsed() >= FIRST_REPORT_TIMEOUT).then_some(FEATURE_LEVEL_MAX)
        } else {
            Some(FEATURE_LEVEL_MIN)
        };
        let supported = |member: &Member| match member.node == context.me {
            true => Some(FEATURE_LEVEL_MAX),
            false => context.peer_table.peer(member.node).feature_level_max.or(assumed),
        };
        let level = context.members.borrow().iter().map(supported).min().flatten();
        if let Some(level) = level.filter(|level| *level > current) {
            let command = Command::RaiseFeatureLevel { level };
            let deadline = Instant::now() + PROPOSE_TIMEOUT;
            match proposer.propose(&command, None, deadline).await {
                Ok(_) => tracing::info!(feature_level = level, "raised the cluster's feature level"),
                Err(error) => {
                    tracing::debug!(%error, feature_level = level, "could not raise the feature level")
                }
            }
        }
        let _ = timeout(INTERVAL, peer_changes.changed()).await;
    }
}

/// Until then, the log may hold a higher level than the state. Returns `None` if the replica has stopped.
async fn wait_for_first_entry(context: &JobContext, term: Term) -> Option<LeaderTermChange> {
    let own = LeaderTerm {
        term,
        leader: context.me,
    };
    let mut changes = context.last_term_change.clone();
    let is_own = |change: &Option<LeaderTermChange>| change.is_some_and(|change| change.next == own);
    *changes.wait_for(is_own).await.ok()?
}

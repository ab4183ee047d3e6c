//! Raises the cluster's feature level (which commands may be used) once every member supports a higher level.
//!
//! A member that has not reported its highest supported level blocks the raise. In a new cluster it does so
//! for only two seconds, because all proposals wait until the first level is set.

use std::time::Duration;

use quorate_machine::Command;
use quorate_state::feature::{FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX};
use quorate_types::Member;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::context::JobContext;

/// The interval between checks. They are cheap, and a new cluster should get its features soon.
const INTERVAL: Duration = Duration::from_millis(250);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A member of a new cluster that has not reported within this time is assumed to run the same version,
/// because it took part in forming the cluster.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Raises the level whenever possible, until it is the highest or until `term_ended`.
pub(crate) async fn run(context: JobContext, term_ended: CancellationToken) {
    let proposer = context.proposer.without_feature_level_wait();
    let (started, mut peer_changes) = (Instant::now(), context.peer_table.subscribe());
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let current = context.applied_state.image().feature_level();
        if current == FEATURE_LEVEL_MAX {
            return;
        }
        let is_new = current == FEATURE_LEVEL_FIRST;
        tokio::select! {
            _ = ticks.tick() => {}
            Ok(()) = peer_changes.changed(), if is_new => {}
            () = term_ended.cancelled() => return,
        }
        let assumed = (is_new && started.elapsed() >= FIRST_REPORT_TIMEOUT).then_some(FEATURE_LEVEL_MAX);
        let supported = |member: &Member| match member.node == context.me {
            true => Some(FEATURE_LEVEL_MAX),
            false => context.peer_table.peer(member.node).feature_level_max.or(assumed),
        };
        let level = context.members.borrow().iter().map(supported).min().flatten();
        let Some(level) = level else { continue };
        if level <= current {
            // The level cannot rise further, so let waiting proposals proceed.
            context.applied_state.set_feature_level_agreed();
            continue;
        }
        let command = Command::RaiseFeatureLevel { level };
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        match proposer.propose(&command, None, deadline).await {
            Ok(_) => tracing::info!(level, "raised the cluster's feature level"),
            Err(error) => tracing::debug!(%error, level, "could not raise the feature level"),
        }
    }
}

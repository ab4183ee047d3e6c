//! Raises the cluster's feature level once every member has reported that it supports a higher one.
//!
//! A member that has not reported yet holds the level back. In a new cluster it does so for only two seconds, because
//! proposals are held until the first level is set.

use std::time::Duration;

use quorate_machine::{Command, FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX};
use quorate_types::Member;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::LeaderServices;

/// Between two looks, which cost next to nothing: a new cluster is to have everything soon.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long the leader waits for the outcome.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A member of a new cluster that is silent for this long is taken to run what the others run: it was there when the group formed.
const FOUNDERS_HEARD_WITHIN: Duration = Duration::from_secs(2);

/// Raises until `end`.
pub(crate) async fn run(services: LeaderServices, end: CancellationToken) {
    let proposer = services.proposer.unheld();
    let (begun, mut heard) = (Instant::now(), services.peer_table.subscribe());
    let mut looks = interval(INTERVAL);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let has = services.applied_state.image().feature_level();
        let is_new = has == FEATURE_LEVEL_FIRST;
        tokio::select! {
            _ = looks.tick() => {}
            Ok(()) = heard.changed(), if is_new => {}
            () = end.cancelled() => return,
        }
        let unheard = (is_new && begun.elapsed() >= FOUNDERS_HEARD_WITHIN).then_some(FEATURE_LEVEL_MAX);
        let known = |member: &Member| match member.node == services.me {
            true => Some(FEATURE_LEVEL_MAX),
            false => services
                .peer_table
                .peer(member.node)
                .feature_level_max
                .or(unheard),
        };
        let level = services.members.borrow().iter().map(known).min().flatten();
        let Some(level) = level else { continue };
        if level <= has {
            // Some members are of an earlier release.
            services.applied_state.settle();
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

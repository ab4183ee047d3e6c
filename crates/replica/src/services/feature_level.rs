//! Raises the cluster's feature level (which commands may be used) once every member supports a higher level.
//!
//! A member that has not reported its highest supported level blocks the raise. In a new cluster it does so
//! for only two seconds, because all proposals wait until the first level is set. The same holds for the first
//! leader of a cluster that was restored from older data, whose sessions and ids wait for [`RestoredCounters`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_machine::Command;
use quorate_state::feature::{FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX, RESTORED_EPOCHS, RESTORED_IDS};
use quorate_state::fencing::epoch_floor;
use quorate_store::Store;
use quorate_types::Member;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::context::JobContext;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::term::LeaderTermChange;
use crate::state::applied::AppliedState;

/// The interval between checks. They are cheap, and a new cluster should get its features soon.
const INTERVAL: Duration = Duration::from_millis(250);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A member of a new cluster that has not reported within this time is assumed to run the same version,
/// because it took part in forming the cluster.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Raises the level whenever possible, until it is the highest or until `term_ended`.
pub(crate) async fn run(context: JobContext, term_ended: CancellationToken) {
    let proposer = context.proposer.ahead_of_clients();
    let (started, mut peer_changes) = (Instant::now(), context.peer_table.subscribe());
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let current = context.applied_state.image().feature_level();
        if current == FEATURE_LEVEL_MAX {
            return;
        }
        let is_restored = is_first_after_restore(&context.last_term_change);
        let is_new = current == FEATURE_LEVEL_FIRST || (is_restored && current < RESTORED_IDS);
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
            Ok(_) => tracing::info!(feature_level = level, "raised the cluster's feature level"),
            Err(error) => tracing::debug!(%error, feature_level = level, "could not raise the feature level"),
        }
    }
}

/// After its first leader, a restored cluster may have run an older release, and a silent member still may.
fn is_first_after_restore(last_change: &watch::Receiver<Option<LeaderTermChange>>) -> bool {
    last_change.borrow().is_some_and(|change| {
        epoch_floor(change.previous.term).is_none() && epoch_floor(change.next.term).is_some()
    })
}

/// Delays requests in a cluster that was restored from older data, until its level lets their epochs and ids jump.
#[derive(Clone)]
pub(crate) struct RestoredCounters {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) state: AppliedState,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) last_term_change: watch::Receiver<Option<LeaderTermChange>>,
    /// Saves each later write the cost of an image.
    pub(crate) ids_jump: Arc<AtomicBool>,
}

impl RestoredCounters {
    /// For a new session, which takes an id too.
    pub(crate) async fn wait_for_epochs(&self, deadline: Instant) -> Result<(), Unavailable> {
        wait_while(|| self.lacks(RESTORED_EPOCHS), deadline).await?;
        self.wait_for_ids(deadline).await
    }

    /// Waits only for a raise that is about to happen. Otherwise one absent member would stop all writes during the
    /// upgrade of a cluster that was restored long ago.
    pub(crate) async fn wait_for_ids(&self, deadline: Instant) -> Result<(), Unavailable> {
        if self.ids_jump.load(Relaxed) {
            return Ok(());
        }
        self.ids_jump
            .store(self.state.image().feature_level() >= RESTORED_IDS, Relaxed);
        wait_while(|| self.lacks(RESTORED_IDS) && self.may_raise_soon(), deadline).await
    }

    /// A member of an older release keeps the level from rising, so there is nothing to wait for.
    fn lacks(&self, level: u32) -> bool {
        let is_older = |member: &Member| {
            self.supported_by(member)
                .is_some_and(|supported| supported < level)
        };
        let vote = self.store.log_state().vote;
        vote.is_some_and(|vote| epoch_floor(vote.term).is_some())
            && self.state.image().feature_level() < level
            && !self.members.borrow().iter().any(is_older)
    }

    fn may_raise_soon(&self) -> bool {
        let leadership = self.leadership.borrow().clone();
        let Some(leader) = leadership.leader else {
            return true;
        };
        let is_known = |member: &Member| member.node == leader.node || self.supported_by(member).is_some();
        leadership.is_me
            && (!leadership.serving
                || is_first_after_restore(&self.last_term_change)
                || self.members.borrow().iter().all(is_known))
    }

    fn supported_by(&self, member: &Member) -> Option<u32> {
        self.peer_table.peer(member.node).feature_level_max
    }
}

async fn wait_while(is_pending: impl Fn() -> bool, deadline: Instant) -> Result<(), Unavailable> {
    while is_pending() {
        if Instant::now() >= deadline {
            return Err(Unavailable::TimedOut);
        }
        sleep(INTERVAL / 10).await;
    }
    Ok(())
}

//! Searches for a connection to the leader that replaces a silent or missing one.
//!
//! These are steps 2 to 5 of "Choosing a path" in docs/internals/client-protocol.md. A slow leader is silent too,
//! and a dial would add to its load, so every cheaper test comes first.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_host::entropy;
use tokio::time::{Instant, sleep, sleep_until};

use super::path_trial::{Found, Path, PathTrials};
use super::state::Link;
use super::witness::ask_witnesses;
use crate::deadline::{lenient_sleep, lenient_timeout};
use crate::timers::{
    BACKOFF_MAX, BACKOFF_MIN, BACKOFF_RESET, ONE_WAY_LIMIT, REPORT_TIMEOUT, SILENCE, STALL, STALL_REPEATED,
    TRIAL_PAUSE, WITNESS_INTERVAL, jittered,
};

/// What the searches for one leader remember.
#[derive(Default)]
pub(super) struct SearchHistory {
    doubled: Option<(Duration, Instant)>,
    replaced_at: Option<Instant>,
}

impl SearchHistory {
    pub(super) fn reset_backoff(&mut self) {
        self.doubled = None;
    }

    fn backoff(&self) -> Duration {
        let recent = self.doubled.filter(|(_, at)| at.elapsed() < BACKOFF_RESET);
        recent.map_or(BACKOFF_MIN, |(backoff, _)| backoff)
    }

    /// Returns the backoff for one round, and doubles it for the next. So it also grows if a late response ends the round.
    fn begin_round(&mut self) -> Duration {
        let backoff = self.backoff();
        self.doubled = Some((BACKOFF_MAX.min(2 * backoff), Instant::now()));
        backoff
    }
}

pub(super) struct PathSearch<'a> {
    pub(super) trials: &'a PathTrials<'a>,
    pub(super) current: Option<&'a (Path, Link)>,
    /// When the probe was sent on the current connection, or the last one was lost.
    pub(super) began: Instant,
}

impl PathSearch<'_> {
    pub(super) async fn run(&self, history: &mut SearchHistory) -> Found {
        self.wait_for_silence(SILENCE).await;
        loop {
            let backoff = history.begin_round();
            let (paths, waited) = self.choose_paths(backoff).await;
            if let Some(found) = self.try_each(paths, SILENCE + waited, backoff).await {
                let stall = if backoff == BACKOFF_MIN {
                    // If a NAT has forgotten all connections, both waits would leave a role almost no margin.
                    STALL.saturating_sub(waited)
                } else {
                    // When a slow path recovers, a new connection overtakes the packets that are still delayed.
                    2 * STALL
                };
                let found = self.give_last_chance(found, stall, history).await;
                history.reset_backoff();
                return found;
            }
        }
    }

    /// For a client behind a load balancer that lacks a connection to the leader, as it does after most elections.
    pub(super) async fn run_without_direct_path(&self) -> Found {
        let mut history = SearchHistory::default();
        loop {
            let backoff = history.begin_round();
            if let Some(found) = self.forward_or_dial(backoff).await {
                return found;
            }
            sleep(jittered(backoff, entropy::random_fraction())).await;
        }
    }

    async fn forward_or_dial(&self, backoff: Duration) -> Option<Found> {
        let (paths, links): (Vec<_>, Vec<_>) = self.trials.paths().into_iter().unzip();
        let forwarding = paths.iter().zip(&links);
        let forwarding =
            forwarding.map(|(path, link)| self.trials.try_path(path.clone(), Some(link.clone()), 0));
        let mut forwarding = FuturesUnordered::from_iter(forwarding).filter_map(std::future::ready);
        // A load balancer that is slow to pass messages on would take longer for a new connection.
        let limit = match self.may_wait() {
            true => ONE_WAY_LIMIT,
            false => backoff / 2,
        };
        // While its replica responds and follows the leader, a connection only waits for a slow leader.
        let doubt = async {
            let probes = FuturesUnordered::from_iter(links.iter().map(Link::responds));
            if lenient_timeout(limit, probes.any(std::future::ready)).await == Some(true) {
                lenient_timeout(REPORT_TIMEOUT, self.wait_until_no_replica_follows()).await;
            }
        };
        let began = Instant::now();
        tokio::select! {
            biased;
            found = forwarding.next() => if found.is_some() {
                return found;
            },
            () = doubt => {}
        }
        let dialling = async {
            sleep_until(began + TRIAL_PAUSE).await;
            if let Some(found) = self.forward_until(began + ONE_WAY_LIMIT, backoff).await {
                return Some(found);
            }
            self.try_each(paths, Duration::ZERO, backoff).await
        };
        tokio::select! {
            biased;
            Some(found) = forwarding.next() => Some(found),
            found = dialling => found,
        }
    }

    /// Gives the stagger its time, because forwarding to a dead leader fails at once.
    async fn forward_until(&self, limit: Instant, backoff: Duration) -> Option<Found> {
        while Instant::now() < limit && self.may_wait() {
            sleep(WITNESS_INTERVAL).await;
            let (path, link) = self.trials.paths().into_iter().next()?;
            let trial = Box::pin(self.trials.try_path(path, Some(link), 0));
            if let Some(found) = lenient_timeout(2 * backoff, trial).await.flatten() {
                return Some(found);
            }
        }
        None
    }

    /// A replica that is cut off from the others still responds to a probe.
    async fn wait_until_no_replica_follows(&self) {
        while self.any_replica_follows() {
            sleep(TRIAL_PAUSE).await;
        }
    }

    fn any_replica_follows(&self) -> bool {
        let follows = |(_, link): &(Path, Link)| link.reported_leader == Some(self.trials.leader);
        self.trials.paths().iter().any(follows)
    }

    fn may_wait(&self) -> bool {
        let topology = self.trials.topology;
        self.any_replica_follows() && !topology.is_hurried() && !topology.has_candidate()
    }

    /// Waits until a dial is justified. Returns the paths in the order of their trials, and how long it waited in vain.
    async fn choose_paths(&self, backoff: Duration) -> (Vec<Path>, Duration) {
        let mut witnesses = self.other_paths();
        witnesses.retain(|(path, _)| matches!(path, Path::Through(_)));
        // Without a witness, only a dial can find the successor of a frozen leader.
        let limit = if witnesses.is_empty() {
            backoff - BACKOFF_MIN
        } else {
            backoff
        };
        let limit = self.paced(jittered(limit, entropy::random_fraction()));
        let asked_at = Instant::now();
        let working = ask_witnesses(self.trials, &witnesses, limit).await;
        let mut paths = Vec::from_iter(self.other_paths().into_iter().map(|(path, _)| path));
        paths.extend(self.current.map(|(path, _)| path.clone()));
        let Some(working) = working else {
            return (paths, limit);
        };
        // A leader that has just recovered responds on the current connection too.
        lenient_sleep(self.paced(2 * asked_at.elapsed())).await;
        paths.sort_by_key(|path| *path != working);
        (paths, Duration::ZERO)
    }

    fn paced(&self, wait: Duration) -> Duration {
        self.trials.topology.pace.limit(wait)
    }

    fn other_paths(&self) -> Vec<(Path, Link)> {
        let mut paths = self.trials.paths();
        paths.retain(|(path, _)| self.current.is_none_or(|(current, _)| current != path));
        paths
    }

    async fn try_each(&self, paths: Vec<Path>, silence: Duration, backoff: Duration) -> Option<Found> {
        // A load balancer may pick the replica that has just failed, and a role cannot wait for a whole trial there.
        let starts_briefly = backoff == BACKOFF_MIN && !self.trials.topology.had_direct_path();
        let brief = paths
            .first()
            .filter(|_| starts_briefly)
            .map(|path| (path.clone(), TRIAL_PAUSE));
        let trials = Vec::from_iter(
            brief
                .into_iter()
                .chain(paths.into_iter().map(|path| (path, 2 * backoff))),
        );
        for (path, limit) in trials {
            self.wait_for_silence(silence).await;
            let next_at = Instant::now() + TRIAL_PAUSE;
            if let Some(found) = self.try_within(self.paced(limit).max(TRIAL_PAUSE), path).await {
                return Some(found);
            }
            sleep_until(next_at).await;
        }
        None
    }

    async fn try_within(&self, limit: Duration, path: Path) -> Option<Found> {
        let replaces = self.current.map_or(0, |(_, link)| link.id_at_replica);
        let trial = Box::pin(self.trials.try_path(path, None, replaces));
        lenient_timeout(limit, trial).await?
    }

    /// Data prolongs the wait only up to a limit, because a path can drop large packets in one direction.
    async fn wait_for_silence(&self, period: Duration) {
        let latest = Instant::now() + period + ONE_WAY_LIMIT;
        loop {
            let heard_at = self.current.and_then(|(_, link)| link.breaker.heard_at());
            let heard_at = heard_at.filter(|_| !self.trials.topology.has_candidate());
            let silent_since = heard_at.map_or(self.began, |at| at.max(self.began));
            let left = latest
                .min(silent_since + period)
                .saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            lenient_sleep(left).await;
        }
    }

    /// This comes last, so that the current path does not lose to one that was tried after an outage.
    async fn give_last_chance(
        &self,
        mut found: Found,
        stall: Duration,
        history: &mut SearchHistory,
    ) -> Found {
        let Some((path, link)) = self.current else {
            return found;
        };
        if found.path != *path {
            match self.try_within(TRIAL_PAUSE + 2 * found.took, path.clone()).await {
                Some(again) => found = again,
                None => return found,
            }
        }
        let is_repeated = history
            .replaced_at
            .is_some_and(|at| at.elapsed() < STALL_REPEATED);
        let limit = match is_repeated {
            true => STALL_REPEATED + 2 * found.took,
            false => self.paced(stall + 2 * found.took),
        };
        link.breaker.wait_for_stall(limit).await;
        history.replaced_at = Some(Instant::now());
        found
    }
}

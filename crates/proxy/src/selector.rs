//! Chooses the replica to which the proxy forwards, from health probe results. It does no I/O.
//!
//! The proxy stays with a replica until it fails a probe or the failure detector suspects it. The proxy then
//! switches to a replica that has passed a probe since that failure. During an election all probes fail, so
//! no switch happens until the election is over.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_replica::{Profile, SilenceDetector};
use tokio::time::Instant;

/// The cluster counts as lost when no replica has served for this long. An election is shorter.
const CLUSTER_LOST_TIMEOUT: Duration = Duration::from_secs(3);
/// A probe older than this does not show that a replica works.
const PROBE_AGE_MAX: Duration = Duration::from_secs(1);
/// The proxy switches from a working replica only to a replica that has been better for this long.
const SWITCH_DELAY: Duration = Duration::from_secs(2);
/// For this long after leaving a replica, the proxy switches back to it only if the current replica fails.
const RETURN_COOLDOWN: Duration = Duration::from_secs(30);

/// A replica and the probe connection to it. Reconnecting creates a new `Endpoint`.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    /// Clients are connected to the same IP address as the probes.
    pub(crate) socket: SocketAddr,
    pub(crate) cluster: Vec<u8>,
    pub(crate) node: u64,
    pub(crate) supports_request_ids: bool,
    /// Whether `address` is in the member list. Any other address may be a load balancer, whose next
    /// connection leads to another replica.
    pub(crate) is_member_address: bool,
}

struct Health {
    target: Arc<Endpoint>,
    /// When the latest probe was sent, if it passed.
    passed_probe: Option<Instant>,
    /// When the response to a successful probe last arrived.
    last_response: Option<Instant>,
    /// The moving average of the probes' latency.
    latency: Duration,
}

impl Health {
    fn rank(&self) -> (bool, bool) {
        (self.target.supports_request_ids, self.target.is_member_address)
    }

    fn is_much_slower_than(&self, other: &Self) -> bool {
        self.latency > other.latency * 3 + Duration::from_millis(25)
    }
}

pub(crate) struct ReplicaSelector {
    detector: SilenceDetector,
    replicas: BTreeMap<String, Health>,
    /// The latest choice. It may be disconnected.
    chosen: Option<Arc<Endpoint>>,
    failing_since: Option<Instant>,
    /// Since when another replica has been better than the chosen one.
    worse_since: Option<Instant>,
    /// The node id of the replica that the proxy last switched away from, and the time of the switch.
    last_switch: Option<(u64, Instant)>,
    /// The address of the replica that was abandoned as unresponsive, and the time of its last response.
    suspect: Option<(String, Instant)>,
    started: Instant,
    last_served: Option<Instant>,
}

impl ReplicaSelector {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            detector: SilenceDetector::new(Profile::default().timing(), now),
            replicas: BTreeMap::new(),
            chosen: None,
            failing_since: None,
            worse_since: None,
            last_switch: None,
            suspect: None,
            started: now,
            last_served: None,
        }
    }

    pub(crate) fn probe_interval(&self) -> Duration {
        self.detector.probe_interval()
    }

    pub(crate) fn on_connected(&mut self, target: Arc<Endpoint>) {
        let health = Health {
            target,
            passed_probe: None,
            last_response: None,
            latency: Duration::ZERO,
        };
        self.replicas.insert(health.target.address.clone(), health);
    }

    pub(crate) fn on_disconnected(&mut self, address: &str) {
        self.replicas.remove(address);
    }

    pub(crate) fn on_probed(&mut self, address: &str, sent: Instant, now: Instant, has_passed: bool) {
        let Some(health) = self.replicas.get_mut(address) else {
            return;
        };
        health.passed_probe = has_passed.then_some(sent);
        if has_passed {
            health.last_response = Some(now);
            health.latency = (health.latency * 3 + (now - sent)) / 4;
            // The suspected replica was alive, so lengthen the failure detector's timeout.
            if let Some((_, last_response)) = self.suspect.take_if(|(suspect, _)| suspect == address) {
                self.detector.record_gap(now - last_response);
            }
        }
    }

    fn current(&self) -> Option<&Health> {
        let chosen = self.chosen.as_ref()?;
        let health = self.replicas.get(&chosen.address);
        health.filter(|health| Arc::ptr_eq(&health.target, chosen))
    }

    /// The replica in use, unless it is disconnected.
    pub(crate) fn target(&self) -> Option<Arc<Endpoint>> {
        self.current().map(|health| Arc::clone(&health.target))
    }

    /// Whether the proxy is looking for another replica.
    pub(crate) fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    pub(crate) fn is_cluster_lost(&self, now: Instant) -> bool {
        now - self.last_served.unwrap_or(self.started) > CLUSTER_LOST_TIMEOUT
    }

    pub(crate) fn is_ready(&self, now: Instant) -> bool {
        self.last_served.is_some() && !self.is_cluster_lost(now)
    }

    /// Whether the proxy may use a replica of `cluster`. A different cluster id can mean a stale DNS record
    /// or a restored cluster, so it is accepted only when the old cluster is lost and fully disconnected.
    pub(crate) fn accepts_cluster(&self, cluster: &[u8], now: Instant) -> bool {
        self.chosen.as_ref().is_none_or(|chosen| {
            let mut connected = self.replicas.values();
            chosen.cluster == cluster
                || self.is_cluster_lost(now)
                    && connected.all(|health| health.target.cluster != chosen.cluster)
        })
    }

    /// Re-evaluates the choice. Call it after each event and probe interval. Returns the reason for a switch.
    pub(crate) fn decide(&mut self, now: Instant) -> Option<&'static str> {
        let last_response = self.current().and_then(|current| current.last_response);
        let is_silent = self.detector.tick(now, last_response);
        let failure = match self.current() {
            None => Some("disconnected"),
            Some(current) if current.passed_probe.is_none() => Some("not_ready"),
            Some(_) => is_silent.then_some("silent"),
        };
        let (next, reason) = match failure {
            Some(reason) => (self.pick_after_failure(now)?, reason),
            None => {
                (self.failing_since, self.last_served) = (None, Some(now));
                self.pick_if_better(now)?
            }
        };
        if let Some(old) = self.chosen.replace(next) {
            self.last_switch = Some((old.node, now));
            self.suspect = last_response
                .filter(|_| is_silent)
                .map(|last_response| (old.address.clone(), last_response));
        }
        // Reset the detector, so that the old replica's silence is not counted against the new one.
        self.detector.tick(now, None);
        (self.failing_since, self.worse_since) = (None, None);
        Some(reason)
    }

    fn others(&self, now: Instant) -> impl Iterator<Item = &Health> {
        let is_chosen = |health: &Health| {
            self.chosen
                .as_ref()
                .is_some_and(|chosen| Arc::ptr_eq(chosen, &health.target))
        };
        let replicas = self.replicas.values();
        replicas.filter(move |health| !is_chosen(health) && self.accepts_cluster(&health.target.cluster, now))
    }

    fn pick_after_failure(&mut self, now: Instant) -> Option<Arc<Endpoint>> {
        let since = *self.failing_since.get_or_insert(now);
        let working = self.others(now).filter(|other| other.passed_probe >= Some(since));
        // As a last resort use any replica: without a quorum, it still serves status and serializable reads.
        let last_resort = || {
            self.others(now)
                .find(|_| self.current().is_none() && self.is_cluster_lost(now))
        };
        let next = working.max_by_key(|other| other.rank()).or_else(last_resort);
        next.map(|next| Arc::clone(&next.target))
    }

    fn pick_if_better(&mut self, now: Instant) -> Option<(Arc<Endpoint>, &'static str)> {
        let current = self.current()?;
        let was_recently_abandoned = |other: &Health| {
            self.last_switch
                .is_some_and(|(node, at)| node == other.target.node && now - at < RETURN_COOLDOWN)
        };
        let better = self.others(now).filter(|other| {
            let works = other.passed_probe.is_some_and(|sent| now - sent < PROBE_AGE_MAX);
            let is_preferred = other.rank() > current.rank() && !other.is_much_slower_than(current);
            works && !was_recently_abandoned(other) && (is_preferred || current.is_much_slower_than(other))
        });
        let best = better.max_by_key(|other| other.rank()).map(|best| {
            let reason = if current.is_much_slower_than(best) {
                "slow"
            } else {
                "preferred"
            };
            (Arc::clone(&best.target), reason)
        });
        self.worse_since = best.as_ref().map(|_| self.worse_since.unwrap_or(now));
        best.filter(|_| self.worse_since.is_some_and(|since| now - since >= SWITCH_DELAY))
    }
}

#[cfg(test)]
#[path = "selector_tests.rs"]
mod tests;

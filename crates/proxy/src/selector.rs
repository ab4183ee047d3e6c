//! Chooses the replica to which the proxy forwards, from health probe results. It does no I/O.
//!
//! The proxy stays with a replica until it fails a probe or the failure detector suspects it. The proxy then
//! switches to a replica that has passed a probe since that failure. During an election all probes fail, so
//! no switch happens until the election is over.
//!
//! It also leaves a replica that passes its probes when clients meet a *fault* there: a stalled connection, a
//! failed dial, or a late call or renewal.
//!
//! A switch reconnects every client and repeats their calls. If all replicas are slow, that makes the next one look
//! silent too. So each switch in a row lengthens the timeout, until a replica responds steadily.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_replica::{Profile, SilenceDetector};
use tokio::time::Instant;

/// The cluster counts as lost when no replica has served for this long. An election is shorter.
const CLUSTER_LOST_TIMEOUT: Duration = Duration::from_secs(3);
/// A longer time between two decisions is a pause of the proxy, which does not count towards that timeout.
const DECISION_GAP_MAX: Duration = Duration::from_millis(500);
/// A probe older than this does not show that a replica works.
const PROBE_AGE_MAX: Duration = Duration::from_secs(1);
/// The proxy switches from a working replica only to a replica that has been better for this long.
const SWITCH_DELAY: Duration = Duration::from_secs(2);
/// For this long after leaving a replica, the proxy switches back to it only if the current replica fails.
const RETURN_COOLDOWN: Duration = Duration::from_secs(30);
/// A fault causes no switch to a replica that had one this recently, which limits the rate of switches.
const FAULT_COOLDOWN: Duration = Duration::from_secs(2);
/// A switch reconnects every client, which slows the new replica down. For this long per client, that causes no
/// further switch, or the switches would never end.
const SETTLE_TIME_PER_CLIENT: Duration = Duration::from_millis(10);
/// A replica is steady once it has passed this many probes without a silence. A healthy one needs half a second.
const STEADY_PROBES: u32 = 25;
/// A silent replica gets this many further seconds after 0, 1, 2, ... futile switches.
const EXTRA_TIMEOUT_SECONDS: [u64; 5] = [0, 1, 2, 4, 8];

/// A replica and the probe connection to it. Reconnecting creates a new `Endpoint`.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    /// Clients are connected to the same IP address as the probes.
    pub(crate) socket: SocketAddr,
    /// How often the cluster id had changed when this replica was found.
    pub(crate) generation: u64,
    pub(crate) node: u64,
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
    /// The longest round trip that TCP expects.
    round_trip_max: Duration,
    last_fault: Option<Instant>,
}

impl Health {
    fn works(&self, now: Instant) -> bool {
        self.passed_probe.is_some() && self.last_response.is_some_and(|at| now - at < PROBE_AGE_MAX)
    }

    fn had_fault_within(&self, period: Duration, now: Instant) -> bool {
        self.last_fault.is_some_and(|at| now - at < period)
    }

    fn is_preferred(&self) -> bool {
        self.target.is_member_address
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
    /// When the proxy last switched away from each node id.
    left_at: BTreeMap<u64, Instant>,
    /// The address of the replica that was abandoned as unresponsive, and the time of its last response.
    suspect: Option<(String, Instant)>,
    /// The switch that a fault calls for, and its reason.
    after_fault: Option<(Arc<Endpoint>, &'static str)>,
    last_failure: Instant,
    last_decision: Instant,
    has_served: bool,
    /// How long the proxy has run since a replica last served, or since its start.
    unserved_for: Duration,
    settle_time: Duration,
    /// The time of the last switch, or the last time at which clients waited for their turn to connect.
    settling_since: Option<Instant>,
    /// The switches since the replica in use was last steady, except those that a certain failure forced.
    switches_in_a_row: u32,
    /// The probes that the replica in use has passed since the last switch or failure.
    probes_in_a_row: u32,
}

impl ReplicaSelector {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            detector: SilenceDetector::new(Profile::default().timing(), now),
            replicas: BTreeMap::new(),
            chosen: None,
            failing_since: None,
            worse_since: None,
            left_at: BTreeMap::new(),
            suspect: None,
            after_fault: None,
            last_failure: now,
            last_decision: now,
            has_served: false,
            unserved_for: Duration::ZERO,
            settle_time: Duration::ZERO,
            settling_since: None,
            switches_in_a_row: 0,
            probes_in_a_row: 0,
        }
    }

    pub(crate) fn probe_interval(&self) -> Duration {
        self.detector.probe_interval()
    }

    pub(crate) fn set_clients(&mut self, clients: i64) {
        self.settle_time = SETTLE_TIME_PER_CLIENT * u32::try_from(clients).unwrap_or(0);
    }

    /// Extends the settle time, but never starts it: dials also queue behind a frozen replica.
    pub(crate) fn on_dials_queued(&mut self, now: Instant) {
        if self.is_settling(now) {
            self.settling_since = Some(now);
        }
    }

    fn is_settling(&self, now: Instant) -> bool {
        self.settling_since.is_some_and(|at| now < at + self.settle_time)
    }

    /// How much longer than the failure detector the proxy waits for a silent replica.
    pub(crate) fn extra_timeout(&self) -> Duration {
        let step = (self.futile_switches() as usize).min(EXTRA_TIMEOUT_SECONDS.len() - 1);
        Duration::from_secs(EXTRA_TIMEOUT_SECONDS[step])
    }

    /// The switches that led to another one before the new replica was steady.
    fn futile_switches(&self) -> u32 {
        self.switches_in_a_row.saturating_sub(1)
    }

    /// Whether recent switches speak against another one for this reason.
    fn must_stay(&self, reason: &str, now: Instant) -> bool {
        let is_backing_off = match reason {
            "silent" => self
                .failing_since
                .is_some_and(|at| now - at < self.extra_timeout()),
            _ => {
                let cooldown = RETURN_COOLDOWN * self.futile_switches();
                self.left_at.values().any(|at| now - *at < cooldown)
            }
        };
        is_backing_off || self.is_settling(now)
    }

    pub(crate) fn on_connected(&mut self, target: Arc<Endpoint>) {
        let health = Health {
            target,
            passed_probe: None,
            last_response: None,
            latency: Duration::ZERO,
            round_trip_max: Duration::ZERO,
            last_fault: None,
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
            if (self.chosen.as_ref()).is_some_and(|chosen| chosen.address == address) {
                self.probes_in_a_row = self.probes_in_a_row.saturating_add(1);
            }
            if self.probes_in_a_row >= STEADY_PROBES {
                self.switches_in_a_row = 0;
            }
        }
    }

    pub(crate) fn set_round_trip_max(&mut self, address: &str, round_trip_max: Duration) {
        if let Some(health) = self.replicas.get_mut(address) {
            health.round_trip_max = round_trip_max;
        }
    }

    /// Records a fault at `target`. `better_node` is a replica at which the same operation has succeeded.
    pub(crate) fn on_fault(
        &mut self,
        target: &Arc<Endpoint>,
        reason: &'static str,
        better_node: Option<u64>,
        now: Instant,
    ) {
        if self.target().is_none_or(|used| !Arc::ptr_eq(&used, target)) {
            return;
        }
        for health in self
            .replicas
            .values_mut()
            .filter(|health| health.target.node == target.node)
        {
            health.last_fault = Some(now);
        }
        let candidates = self.others().filter(|other| {
            other.works(now)
                && !other.had_fault_within(FAULT_COOLDOWN, now)
                && better_node.is_none_or(|node| node == other.target.node)
        });
        let next = candidates.max_by_key(|other| (Reverse(other.last_fault), other.is_preferred()));
        self.after_fault = next.map(|next| (Arc::clone(&next.target), reason));
    }

    pub(crate) fn works(&self, address: &str, now: Instant) -> bool {
        self.replicas.get(address).is_some_and(|health| health.works(now))
    }

    pub(crate) fn has_failed_since(&self, since: Instant) -> bool {
        self.last_failure >= since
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

    pub(crate) fn is_cluster_lost(&self) -> bool {
        self.unserved_for > CLUSTER_LOST_TIMEOUT
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.has_served && !self.is_cluster_lost()
    }

    fn on_served(&mut self) {
        (self.has_served, self.unserved_for) = (true, Duration::ZERO);
    }

    /// Re-evaluates the choice. Call it after each event and probe interval. Returns the reason for a switch.
    pub(crate) fn decide(&mut self, now: Instant) -> Option<&'static str> {
        let gap = now - std::mem::replace(&mut self.last_decision, now);
        self.unserved_for += gap.min(DECISION_GAP_MAX);
        let last_response = self.current().and_then(|current| current.last_response);
        let is_silent = self.detector.tick(now, last_response);
        let failure = match self.current() {
            None => Some("disconnected"),
            Some(current) if current.passed_probe.is_none() => Some("not_ready"),
            Some(_) => is_silent.then_some("silent"),
        };
        let after_fault = self.after_fault.take();
        let (next, reason) = match failure {
            Some(reason) => (self.pick_after_failure(now)?, reason),
            None => {
                self.failing_since = None;
                self.on_served();
                after_fault.or_else(|| self.pick_if_better(now))?
            }
        };
        let is_forced = matches!(reason, "disconnected" | "not_ready");
        if !is_forced && self.must_stay(reason, now) {
            // Another replica works, so the cluster is not lost.
            self.on_served();
            return None;
        }
        // The first choice causes load only if clients already wait for it.
        if self.chosen.is_some() || self.settle_time > Duration::ZERO {
            self.settling_since = Some(now);
        }
        if let Some(old) = self.chosen.replace(next) {
            self.left_at.insert(old.node, now);
            self.switches_in_a_row += u32::from(!is_forced);
            self.suspect = last_response
                .filter(|_| is_silent)
                .map(|last_response| (old.address.clone(), last_response));
        }
        // Reset the detector, so that the old replica's silence is not counted against the new one.
        self.detector.tick(now, None);
        (self.failing_since, self.worse_since) = (None, None);
        self.probes_in_a_row = 0;
        Some(reason)
    }

    fn others(&self) -> impl Iterator<Item = &Health> {
        let is_chosen = |health: &Health| {
            self.chosen
                .as_ref()
                .is_some_and(|chosen| Arc::ptr_eq(chosen, &health.target))
        };
        let replicas = self.replicas.values();
        replicas.filter(move |health| !is_chosen(health))
    }

    fn pick_after_failure(&mut self, now: Instant) -> Option<Arc<Endpoint>> {
        let since = *self.failing_since.get_or_insert(now);
        self.last_failure = now;
        self.probes_in_a_row = 0;
        // If the link to the other replica is congested, a lost packet explains a longer silence of this one.
        let silent_since = self
            .current()
            .and_then(|current| current.passed_probe.and(current.last_response));
        let working = self.others().filter(|other| {
            other.passed_probe >= Some(since)
                && silent_since.is_none_or(|at| now - at >= other.round_trip_max * 2)
        });
        // As a last resort use any replica: without a quorum, it still serves status and serializable reads.
        let last_resort = || {
            self.others()
                .find(|_| self.current().is_none() && self.is_cluster_lost())
        };
        let next = working
            .max_by_key(|other| other.is_preferred())
            .or_else(last_resort);
        next.map(|next| Arc::clone(&next.target))
    }

    fn pick_if_better(&mut self, now: Instant) -> Option<(Arc<Endpoint>, &'static str)> {
        let current = self.current()?;
        let was_recently_abandoned = |other: &Health| {
            let left_at = self.left_at.get(&other.target.node);
            other.had_fault_within(RETURN_COOLDOWN, now)
                || left_at.is_some_and(|at| now - *at < RETURN_COOLDOWN)
        };
        let better = self.others().filter(|other| {
            let is_preferred =
                other.is_preferred() && !current.is_preferred() && !other.is_much_slower_than(current);
            other.works(now)
                && !was_recently_abandoned(other)
                && (is_preferred || current.is_much_slower_than(other))
        });
        let best = better.max_by_key(|other| other.is_preferred()).map(|best| {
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

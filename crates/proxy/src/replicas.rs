//! Holds what the proxy knows of its cluster, and publishes the replica that [`ReplicaSelector`] picks.
//!
//! The *generation* counts the changes of the cluster id. Clients and calls stay within their generation.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_host::Network;
use quorate_types::SeedVote;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep};

use crate::connection::{Http2Connection, ReplicaReport};
use crate::limits::DIALS_MAX;
use crate::metrics::Metrics;
use crate::selector::{Endpoint, ReplicaSelector};

const ROUND_TRIP_PAUSE: Duration = Duration::from_millis(25);
const COMPARISON_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(crate) struct ProbeConnection {
    pub(crate) target: Arc<Endpoint>,
    pub(crate) http2: Arc<Http2Connection>,
}

/// The selector's latest decision: the replica in use, whether it fails probes, and whether none is usable.
#[derive(Clone, Default)]
struct Selection {
    target: Option<Arc<Endpoint>>,
    is_failing: bool,
    is_cluster_lost: bool,
}

impl Selection {
    fn uses(&self, target: &Arc<Endpoint>) -> bool {
        self.target.as_ref().is_some_and(|used| Arc::ptr_eq(used, target))
    }
}

pub(crate) struct ReplicaMonitor {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) seeds: Vec<String>,
    pub(crate) seed_vote: watch::Sender<SeedVote>,
    state: Mutex<State>,
    selection: watch::Sender<Selection>,
    generation: watch::Sender<u64>,
    dial_slots: Semaphore,
    completed_round_trips: watch::Sender<u64>,
    /// One caller of `round_trips` pings for all, or a slow replica would get more pings the slower it is.
    pinger: tokio::sync::Mutex<()>,
    pub(crate) metrics: Arc<Metrics>,
}

struct State {
    selector: ReplicaSelector,
    /// The id and the members of the cluster that the proxy serves.
    adopted: Option<ReplicaReport>,
    probes: BTreeMap<String, ProbeConnection>,
    last_comparison: Option<Instant>,
    /// The IP address at which other replicas reach each member. DNS may still return an older address.
    known_ips: BTreeMap<String, IpAddr>,
}

impl ReplicaMonitor {
    pub(crate) fn new(network: Arc<dyn Network>, seeds: Vec<String>, metrics: Arc<Metrics>) -> Self {
        let state = State {
            selector: ReplicaSelector::new(Instant::now()),
            adopted: None,
            probes: BTreeMap::new(),
            last_comparison: None,
            known_ips: BTreeMap::new(),
        };
        Self {
            network,
            seed_vote: watch::Sender::new(SeedVote::new(seeds.iter().cloned())),
            seeds,
            state: Mutex::new(state),
            selection: watch::Sender::default(),
            generation: watch::Sender::new(0),
            dial_slots: Semaphore::new(DIALS_MAX),
            completed_round_trips: watch::Sender::new(0),
            pinger: tokio::sync::Mutex::new(()),
            metrics,
        }
    }

    pub(crate) async fn target(&self) -> Arc<Endpoint> {
        let target = self.wait_for(|selection| selection.target.is_some()).await.target;
        target.expect("the wait ends only with a target")
    }

    pub(crate) async fn wait_for_switch(&self, target: &Arc<Endpoint>) {
        self.wait_for(|selection| selection.target.is_some() && !selection.uses(target))
            .await;
    }

    /// Waits until no replica has been usable for longer than an election takes.
    pub(crate) async fn cluster_lost(&self) {
        self.wait_for(|selection| selection.is_cluster_lost).await;
    }

    /// Waits through a failover or a switch. Returns true once a replica serves, and false once the cluster is lost.
    pub(crate) async fn wait_for_leader_or_loss(&self) -> bool {
        let is_decided = |now: &Selection| now.is_cluster_lost || (now.target.is_some() && !now.is_failing);
        !self.wait_for(is_decided).await.is_cluster_lost
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.state().selector.is_ready()
    }

    async fn wait_for(&self, condition: impl FnMut(&Selection) -> bool) -> Selection {
        let mut selections = self.selection.subscribe();
        let selection = selections.wait_for(condition).await;
        selection.expect("`self` keeps the sender alive").clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Passes an event to the selector, and publishes its decision.
    pub(crate) fn update(&self, event: impl FnOnce(&mut ReplicaSelector)) {
        let (mut state, now) = (self.state(), Instant::now());
        let selector = &mut state.selector;
        event(selector);
        selector.set_clients(self.metrics.connections.get());
        if self.dial_slots.available_permits() == 0 {
            selector.on_dials_queued(now);
        }
        let reason = selector.decide(now);
        let new = Selection {
            target: selector.target(),
            is_failing: selector.is_failing(),
            is_cluster_lost: selector.is_cluster_lost(),
        };
        if let (Some(reason), Some(target)) = (reason, &new.target) {
            tracing::info!(
                address = target.address,
                node = target.node,
                reason,
                "switched to a replica"
            );
            self.metrics.switches.get_or_create(&[("reason", reason)]).inc();
        }
        let node = new.target.as_ref().map_or(0, |target| target.node);
        self.metrics.replica.set(node.cast_signed());
        self.metrics.ready.set(selector.is_ready().into());
        self.selection.send_if_modified(|selection| {
            if new.is_cluster_lost && !selection.is_cluster_lost {
                tracing::warn!("no replica is ready; calls wait until their deadline");
            }
            let key = |selection: &Selection| {
                (
                    selection.target.as_ref().map(Arc::as_ptr),
                    selection.is_failing,
                    selection.is_cluster_lost,
                )
            };
            key(&std::mem::replace(selection, new)) != key(selection)
        });
    }

    pub(crate) fn has_switched_from(&self, target: &Arc<Endpoint>) -> bool {
        let selection = self.selection.borrow();
        target.generation != self.generation() || selection.target.is_some() && !selection.uses(target)
    }

    /// Waits until this replica is in use, or the one in use is failing.
    pub(crate) async fn needs_probes_of(&self, target: &Arc<Endpoint>) {
        self.wait_for(|new| new.uses(target) || new.is_failing && !new.is_cluster_lost)
            .await;
    }

    pub(crate) fn probe_interval(&self) -> Duration {
        self.state().selector.probe_interval()
    }

    pub(crate) fn extra_timeout(&self) -> Duration {
        self.state().selector.extra_timeout()
    }

    pub(crate) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    pub(crate) async fn generation_ended(&self, generation: u64) {
        let _ = self
            .generation
            .subscribe()
            .wait_for(|new| *new != generation)
            .await;
    }

    /// Waits until the proxy adopts another cluster. It is ready before any call can reach that cluster.
    pub(crate) async fn cluster_changed(&self) {
        self.generation_ended(self.generation()).await;
    }

    pub(crate) fn adopted(&self) -> Option<ReplicaReport> {
        self.state().adopted.clone()
    }

    pub(crate) fn adopt(&self, report: &ReplicaReport) {
        let mut state = self.state();
        if state
            .adopted
            .as_ref()
            .is_some_and(|adopted| adopted.cluster == report.cluster)
        {
            return;
        }
        let Some(old) = state.adopted.replace(report.clone()) else {
            tracing::info!(cluster = %report.cluster, "found the cluster");
            return;
        };
        tracing::warn!(
            old = %old.cluster,
            new = %report.cluster,
            "the seeds name another cluster; closing all client connections"
        );
        self.metrics.cluster_changes.inc();
        self.generation.send_modify(|generation| *generation += 1);
        state.known_ips.clear();
        state.probes.clear();
        drop(state);
        self.update(|selector| *selector = ReplicaSelector::new(Instant::now()));
    }

    pub(crate) fn check_cluster(&self, report: &ReplicaReport) -> Result<(), String> {
        match &self.state().adopted {
            Some(adopted) if adopted.cluster == report.cluster => Ok(()),
            Some(_) => Err(format!("it belongs to another cluster, {}", report.cluster)),
            None => Err(format!(
                "it belongs to cluster {}, but the seeds have no majority for one cluster",
                report.cluster
            )),
        }
    }

    /// Records the members. Fails if the report is from the wrong replica for `address`.
    pub(crate) fn on_report(&self, address: &str, report: &ReplicaReport) -> Result<(), String> {
        self.check_cluster(report)?;
        let state = &mut *self.state();
        // Prefer the member list of the replica in use, because another may be partitioned and stale.
        let target = state.selector.target();
        if target.is_some_and(|target| target.node == report.node) || state.selector.is_failing() {
            state.adopted = Some(report.clone());
            state
                .known_ips
                .retain(|address, _| report.members.contains_key(address));
        }
        state.known_ips.extend(report.member_ips.iter().cloned());
        let is_misplaced = report
            .members
            .get(address)
            .is_some_and(|owner| *owner != report.node);
        // A seed may be the only path to that replica, as through a forwarded port.
        let is_only_path = self.seeds.iter().any(|seed| seed == address)
            && (state.probes.iter())
                .all(|(other, probe)| other == address || probe.target.node != report.node);
        if is_misplaced && !is_only_path {
            return Err(format!("node {} responds there", report.node));
        }
        Ok(())
    }

    /// The addresses of the seeds and the members.
    pub(crate) fn addresses(&self) -> BTreeSet<String> {
        let state = self.state();
        let members = state.adopted.iter().flat_map(|adopted| adopted.members.keys());
        members.chain(&self.seeds).cloned().collect()
    }

    pub(crate) fn reported_socket(&self, address: &str) -> Option<SocketAddr> {
        let port = address.rsplit_once(':')?.1.parse().ok()?;
        Some(SocketAddr::new(*self.state().known_ips.get(address)?, port))
    }

    pub(crate) fn on_connected(&self, probe: ProbeConnection) {
        let target = Arc::clone(&probe.target);
        self.state().probes.insert(target.address.clone(), probe);
        self.update(|selector| selector.on_connected(target));
    }

    pub(crate) fn on_disconnected(&self, address: &str) {
        self.state().probes.remove(address);
        self.update(|selector| selector.on_disconnected(address));
    }

    pub(crate) fn probe_connection(&self, target: &Arc<Endpoint>) -> Option<Arc<Http2Connection>> {
        let probe = self.state().probes.get(&target.address)?.clone();
        (Arc::ptr_eq(&probe.target, target) && !probe.http2.is_closed()).then_some(probe.http2)
    }

    /// The replicas that have recently passed a probe.
    pub(crate) fn working(&self) -> Vec<ProbeConnection> {
        let (state, now) = (self.state(), Instant::now());
        let works = |probe: &&ProbeConnection| state.selector.works(&probe.target.address, now);
        state.probes.values().filter(works).cloned().collect()
    }

    /// The replicas at which to try what fails at `target` although its probes pass. There are none soon after
    /// another comparison, which limits the extra load.
    pub(crate) fn start_comparison(&self, target: &Arc<Endpoint>) -> Vec<ProbeConnection> {
        let mut others = self.working();
        others.retain(|other| other.target.node != target.node);
        let mut state = self.state();
        let is_too_soon = state
            .last_comparison
            .is_some_and(|at| at.elapsed() < COMPARISON_INTERVAL);
        if is_too_soon || state.selector.is_failing() || self.has_switched_from(target) {
            return Vec::new();
        }
        state.last_comparison = Some(Instant::now());
        others
    }

    /// Waits for `count` round trips to the replica in use. As a timeout, this grows with congestion, and does
    /// not run while the network is down or either side is paused.
    pub(crate) async fn round_trips(&self, count: u32) {
        let mut completed = self.completed_round_trips.subscribe();
        let goal = *completed.borrow() + u64::from(count);
        tokio::select! {
            biased;
            _ = completed.wait_for(|completed| *completed >= goal) => {}
            never = self.count_round_trips() => match never {},
        }
    }

    async fn count_round_trips(&self) -> Infallible {
        let _pinger = self.pinger.lock().await;
        loop {
            sleep(ROUND_TRIP_PAUSE).await;
            let target = self.target().await;
            if let Some(probe) = self.probe_connection(&target) {
                tokio::select! {
                    biased;
                    response = probe.ping() => if response.is_ok() {
                        self.completed_round_trips.send_modify(|completed| *completed += 1);
                    },
                    () = self.wait_for_switch(&target) => {}
                }
            }
        }
    }

    pub(crate) async fn dial_slot(&self) -> SemaphorePermit<'_> {
        let slot = self.dial_slots.acquire().await;
        slot.expect("the semaphore is never closed")
    }
}

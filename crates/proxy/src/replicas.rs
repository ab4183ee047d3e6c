//! Tracks the cluster's members, probes each replica, and publishes the one that [`ReplicaSelector`] picks.
//!
//! A probe is a linearizable read. It therefore also fails at a replica that is cut off from its peers, lags
//! or is stopping.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use http::{HeaderMap, Method};
use http_body_util::{BodyExt, Full};
use quorate_api::v1::{Topology, WatchTopologyRequest};
use quorate_host::Network;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use crate::connection::{DisconnectSignal, Http2Connection};
use crate::grpc;
use crate::metrics::Metrics;
use crate::selector::{Endpoint, ReplicaSelector};

const PROBE_PATH: &str = "/readyz/linearizable_read";
const TOPOLOGY_PATH: &str = "/quorate.v1.Cluster/WatchTopology";
/// The interval between probes of a replica that is not in use.
const STANDBY_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const TOPOLOGY_INTERVAL: Duration = Duration::from_secs(1);
/// A running replica responds within this time, even if only with an error. A frozen one does not.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
const REDIAL_DELAY: Duration = Duration::from_millis(200);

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
    seeds: Vec<String>,
    state: Mutex<State>,
    selection: watch::Sender<Selection>,
    metrics: Arc<Metrics>,
}

struct State {
    selector: ReplicaSelector,
    members: Vec<String>,
    /// The IP address at which other replicas reach each member. DNS may still return an older address.
    known_ips: BTreeMap<String, IpAddr>,
}

impl ReplicaMonitor {
    pub(crate) fn new(network: Arc<dyn Network>, seeds: Vec<String>, metrics: Arc<Metrics>) -> Self {
        let state = State {
            selector: ReplicaSelector::new(Instant::now()),
            members: Vec::new(),
            known_ips: BTreeMap::new(),
        };
        Self {
            network,
            seeds,
            state: Mutex::new(state),
            selection: watch::Sender::default(),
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

    pub(crate) fn is_ready(&self) -> bool {
        self.state().selector.is_ready(Instant::now())
    }

    async fn wait_for(&self, condition: impl FnMut(&Selection) -> bool) -> Selection {
        let mut selections = self.selection.subscribe();
        let selection = selections.wait_for(condition).await;
        selection.expect("`self` keeps the sender alive").clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes an event to the selector, and publishes its decision.
    fn update(&self, event: impl FnOnce(&mut ReplicaSelector)) {
        let (mut state, now) = (self.state(), Instant::now());
        let selector = &mut state.selector;
        event(selector);
        let reason = selector.decide(now);
        let new = Selection {
            target: selector.target(),
            is_failing: selector.is_failing(),
            is_cluster_lost: selector.is_cluster_lost(now),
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
        self.metrics.ready.set(selector.is_ready(now).into());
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

    /// Monitors every seed and every member, until this future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut monitors = BTreeMap::new();
        let interval = self.state().selector.probe_interval();
        loop {
            let members = self.state().members.clone();
            let addresses: BTreeSet<&String> = self.seeds.iter().chain(&members).collect();
            self.update(|selector| {
                monitors.retain(|address: &String, _| {
                    let is_kept = addresses.contains(address);
                    if !is_kept {
                        selector.on_disconnected(address);
                    }
                    is_kept
                });
            });
            for address in addresses {
                monitors.entry(address.clone()).or_insert_with(|| {
                    AbortOnDropHandle::new(tokio::spawn(Arc::clone(&self).monitor(address.clone())))
                });
            }
            sleep(interval).await;
        }
    }

    async fn monitor(self: Arc<Self>, address: String) {
        let (mut failures, mut last_error) = (0, String::new());
        loop {
            let error = match self.connect(&address, failures).await {
                Ok((connection, target)) => {
                    (failures, last_error) = (0, String::new());
                    self.update(|selector| selector.on_connected(Arc::clone(&target)));
                    let error = self.probe(&connection, &target).await;
                    self.update(|selector| selector.on_disconnected(&address));
                    error
                }
                Err(error) => {
                    failures += 1;
                    error
                }
            };
            if error != last_error {
                tracing::warn!(address, error, "no connection to a replica");
                last_error = error;
            }
            sleep(REDIAL_DELAY).await;
        }
    }

    /// Resolves `address`. Successive attempts alternate between the IP in `known_ips` and the DNS results.
    async fn resolve(&self, address: &str, attempt: usize) -> Result<SocketAddr, String> {
        let hint = self.state().known_ips.get(address).copied();
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let hint = hint.zip(port).map(SocketAddr::from);
        if let Some(hint) = hint.filter(|_| attempt.is_multiple_of(2)) {
            return Ok(hint);
        }
        let resolved = timeout(RESPONSE_TIMEOUT, self.network.resolve(address)).await;
        let sockets = resolved
            .map_err(|_| "DNS does not respond")?
            .map_err(|error| error.to_string())?;
        let index = if hint.is_some() { attempt / 2 } else { attempt };
        let socket = sockets.get(index % sockets.len().max(1));
        socket
            .copied()
            .ok_or_else(|| "the name has no address".to_owned())
    }

    async fn connect(
        &self,
        address: &str,
        attempt: usize,
    ) -> Result<(Http2Connection, Arc<Endpoint>), String> {
        let socket = self.resolve(address, attempt).await?;
        let connection =
            Http2Connection::open(&*self.network, address, socket, &DisconnectSignal::default()).await;
        let connection = connection.map_err(|error| error.to_string())?;
        let topology = self.read_topology(&connection).await?;
        let member = topology
            .members
            .iter()
            .find(|member| member.client_address == address);
        // An IP address may now belong to another member, whose own monitor will find it.
        if member.is_some_and(|member| member.node_id != topology.node_id) && !self.is_seed(address) {
            return Err(format!("node {} responds at {socket}", topology.node_id));
        }
        let target = Endpoint {
            address: address.to_owned(),
            socket,
            node: topology.node_id,
            supports_request_ids: connection.supports_request_ids,
            is_member_address: member.is_some_and(|member| member.node_id == topology.node_id),
            cluster: topology.cluster_id,
        };
        Ok((connection, Arc::new(target)))
    }

    fn is_seed(&self, address: &str) -> bool {
        self.seeds.iter().any(|seed| seed == address)
    }

    /// Probes until the connection fails, and returns why.
    async fn probe(&self, connection: &Http2Connection, target: &Arc<Endpoint>) -> String {
        let interval = self.state().selector.probe_interval();
        let mut topology_read_at = Instant::now();
        loop {
            let sent = Instant::now();
            let probe = async {
                let response = connection.send(Method::GET, PROBE_PATH, HeaderMap::new(), Body::empty());
                let (head, body) = response.await.ok()?.into_parts();
                body.collect().await.ok()?;
                Some(head.status.is_success())
            };
            let has_passed = match timeout(RESPONSE_TIMEOUT, probe).await {
                Ok(Some(has_passed)) => has_passed,
                Ok(None) => return "the connection broke".to_owned(),
                Err(_) => return format!("no response within {RESPONSE_TIMEOUT:?}"),
            };
            self.update(|selector| selector.on_probed(&target.address, sent, Instant::now(), has_passed));
            if topology_read_at.elapsed() >= TOPOLOGY_INTERVAL {
                topology_read_at = Instant::now();
                if let Err(error) = self.read_topology(connection).await {
                    return error;
                }
            }
            // Probe frequently only while this replica is in use, or the one in use is failing.
            let is_needed = self.wait_for(|new| new.uses(target) || new.is_failing && !new.is_cluster_lost);
            let _ = tokio::join!(sleep(interval), timeout(STANDBY_PROBE_INTERVAL, is_needed));
        }
    }

    /// Asks a replica for the members, and records them. The members' IP addresses are sent only in a
    /// stream's response headers, so each read opens a new stream.
    async fn read_topology(&self, connection: &Http2Connection) -> Result<Topology, String> {
        let read = async {
            // `hurried` asks for updates without the delay that staggers them over many listeners.
            let request = Body::new(Full::new(grpc::encode(&WatchTopologyRequest { hurried: true })));
            let response = connection.call(TOPOLOGY_PATH, HeaderMap::new(), request).await?;
            let headers = response.headers().clone();
            let message = grpc::responses(response)
                .next()
                .await
                .ok_or_else(grpc::server_stopped)??;
            Ok::<_, tonic::Status>((grpc::decode::<Topology>(&message)?, headers))
        };
        let read = timeout(RESPONSE_TIMEOUT, read).await;
        let read = read.map_err(|_| format!("no response within {RESPONSE_TIMEOUT:?}"))?;
        let (topology, headers) =
            read.map_err(|status| format!("cannot read the members: {}", status.message()))?;
        if topology.members.is_empty() {
            return Err("it is not part of a cluster yet".to_owned());
        }
        let mut state = self.state();
        let State {
            selector,
            members,
            known_ips,
        } = &mut *state;
        if selector.accepts_cluster(&topology.cluster_id, Instant::now()) {
            // Prefer the member list of the replica in use, because another may be partitioned and stale.
            let is_in_use = selector
                .target()
                .is_some_and(|target| target.node == topology.node_id);
            if is_in_use || selector.is_failing() || members.is_empty() {
                *members = topology
                    .members
                    .iter()
                    .map(|member| member.client_address.clone())
                    .collect();
            }
            known_ips.extend(headers.get_all("quorate-member-ip").iter().filter_map(|hint| {
                let (address, ip) = hint.to_str().ok()?.split_once('=')?;
                Some((address.to_owned(), ip.parse::<IpAddr>().ok()?))
            }));
            known_ips.retain(|address, _| members.contains(address));
        }
        Ok(topology)
    }
}

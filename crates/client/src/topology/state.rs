//! The connections and the cached leader that a client's tasks share, and the views published from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_api::v1;
use quorate_types::{ClusterId, NodeId, SEED_WAIT};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::Request;

use super::breaker::Breaker;
use super::demand::Demand;
use super::pace::Pace;
use super::report::{Leader, ReplicaReport};
use super::tracker::LeaderTracker;
use crate::deadline::lenient_sleep;
use crate::login::{Authentication, denied_status};
use crate::transport::Transport;

/// A connection to a replica that responds.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) node: NodeId,
    pub(crate) address: Arc<str>,
    /// Identifies the connection among all that this client has made.
    pub(crate) connection_id: u64,
    /// The [`TopologyView::leader_version`] when this route was created.
    pub(crate) leader_version: u64,
    /// Whether the replica was the cached leader when this route was created.
    pub(crate) is_leader: bool,
    pub(crate) transport: Transport,
    /// Whether another replica forwards the calls.
    pub(crate) is_detour: bool,
}

/// A handle to a connection.
#[derive(Debug, Clone)]
pub(super) struct Link {
    pub(super) address: Arc<str>,
    /// Identifies the connection among all that this client has made.
    pub(super) id: u64,
    /// The replica's id for the connection.
    pub(super) id_at_replica: u64,
    pub(super) transport: Transport,
    pub(super) breaker: Breaker,
}

/// The reachable replicas and the leader, at one instant.
#[derive(Debug, Clone, Default)]
pub(crate) struct TopologyView {
    pub(crate) closed: bool,
    /// Incremented whenever a leader is cached or confirmed again. Waiting calls then retry at once.
    pub(crate) leader_version: u64,
    /// The cached leader, whether or not it responds.
    pub(crate) cached_leader: Option<Leader>,
    /// The route to the cached leader, if it responds.
    pub(crate) leader_route: Option<Route>,
    /// All replicas that respond, in node id order.
    pub(crate) routes: Vec<Route>,
    /// One of them that leads to all others, for a client that has never had a direct path.
    pub(crate) forwarding_route: Option<Route>,
    /// Set while the seeds do not know the client's password.
    pub(crate) denial: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Topology {
    state: Mutex<State>,
    pub(super) views: watch::Sender<Arc<TopologyView>>,
    leaders: watch::Sender<Option<Leader>>,
    /// The latest leader, even if it is suspect.
    pub(super) latest_leader: watch::Sender<Option<NodeId>>,
    pub(super) addresses_to_dial: watch::Sender<BTreeSet<String>>,
    /// Incremented when the leader becomes unreachable, so that redials skip their backoff.
    urgent_redials: watch::Sender<u64>,
    pub(crate) demand: Demand,
    pub(crate) pace: Pace,
    /// Signalled while something waits for the leader. The client is then hurried for a while.
    pub(crate) hurry_wanted: Arc<Notify>,
    pub(super) is_hurried: AtomicBool,
    pub(crate) overdue_response: Arc<Notify>,
    /// Signalled when a seed has named its cluster, and the others are awaited.
    early_report: Notify,
    /// Set by the first candidate for a role. A role leaves no time for the waits that spare a slow leader.
    has_candidate: AtomicBool,
    pub(super) replicas_report_ips: AtomicBool,
    pub(crate) authentication: Authentication,
    /// Links the topology streams to the sessions. See `WatchTopology` in cluster.proto.
    process: u64,
    worker_count: AtomicU16,
}

#[derive(Debug)]
struct State {
    tracker: LeaderTracker,
    links: BTreeMap<Arc<str>, Link>,
    /// The latest report of each connection, until the seeds have chosen a cluster.
    early_reports: BTreeMap<Arc<str>, (Link, ReplicaReport)>,
    last_connection_id: u64,
    closed: bool,
}

impl Topology {
    pub(crate) fn new(seeds: impl IntoIterator<Item = String>, authentication: Authentication) -> Self {
        let tracker = LeaderTracker::new(seeds);
        Self {
            addresses_to_dial: watch::Sender::new(tracker.addresses_to_dial()),
            state: Mutex::new(State {
                tracker,
                links: BTreeMap::new(),
                early_reports: BTreeMap::new(),
                last_connection_id: 0,
                closed: false,
            }),
            views: watch::Sender::new(Arc::new(TopologyView::default())),
            leaders: watch::Sender::new(None),
            latest_leader: watch::Sender::new(None),
            urgent_redials: watch::Sender::new(0),
            demand: Demand::default(),
            pace: Pace::default(),
            overdue_response: Arc::default(),
            early_report: Notify::new(),
            hurry_wanted: Arc::default(),
            is_hurried: AtomicBool::new(false),
            has_candidate: AtomicBool::new(false),
            replicas_report_ips: AtomicBool::new(false),
            authentication,
            process: quorate_host::entropy::random_u64(),
            worker_count: AtomicU16::new(0),
        }
    }

    /// A request with the id of this client's process.
    pub(crate) fn request_of_process<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request
            .metadata_mut()
            .insert("quorate-process", self.process.into());
        request
    }

    /// A process id for a pool's worker. Each has its own, so that a drain does not pass to its successor.
    pub(crate) fn next_worker_process(&self) -> u64 {
        self.process ^ u64::from(self.worker_count.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn watch_view(&self) -> watch::Receiver<Arc<TopologyView>> {
        self.views.subscribe()
    }

    pub(crate) fn watch_leader(&self) -> watch::Receiver<Option<Leader>> {
        self.leaders.subscribe()
    }

    /// Whether the client knows a leader that is not suspect.
    pub(crate) fn knows_leader(&self) -> bool {
        self.leaders.borrow().is_some()
    }

    pub(crate) fn members(&self) -> Vec<v1::MemberInfo> {
        self.lock().tracker.members().to_vec()
    }

    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.lock().tracker.cluster_id()
    }

    pub(crate) fn describe(&self) -> String {
        self.lock().tracker.describe()
    }

    pub(crate) fn on_leader_hint(&self, leader: Leader) {
        self.change(|state| state.tracker.on_leader_hint(leader));
    }

    /// Marks the client as closed, which stops every task and call that watches the views.
    pub(crate) fn close(&self) {
        self.change(|state| state.closed = true);
    }

    /// When data last arrived on the connection that the calls to the leader use.
    pub(crate) fn leader_heard_at(&self) -> Option<Instant> {
        let leader = self.lock().tracker.leader()?.node;
        self.link_to(leader)?.breaker.heard_at()
    }

    /// The connection that the calls to `node` use.
    pub(super) fn link_to(&self, node: NodeId) -> Option<Link> {
        let state = self.lock();
        state.links.get(state.tracker.address_of(node)?).cloned()
    }

    pub(super) fn direct_link_to(&self, node: NodeId) -> Option<Link> {
        let state = self.lock();
        state.links.get(state.tracker.direct_address_of(node)?).cloned()
    }

    /// The connection that the calls to `node` use, if another replica forwards them.
    pub(super) fn detour_to(&self, node: NodeId) -> Option<Link> {
        let link = self.link_to(node)?;
        (self.lock().tracker.responder_at(&link.address) != Some(node)).then_some(link)
    }

    pub(super) fn links(&self) -> Vec<Link> {
        self.lock().links.values().cloned().collect()
    }

    /// Sends the calls for `leader` to `address`, or else to its own.
    pub(super) fn set_path(&self, leader: NodeId, address: Option<&str>) {
        self.change(|state| state.tracker.set_path(leader, address));
    }

    /// Fails, with the reason, if the connection leads to the wrong replica and must end.
    pub(super) fn on_report(&self, link: &Link, report: ReplicaReport) -> Result<(), String> {
        let mut rejection = None;
        self.change(|state| {
            if state.tracker.cluster_id().is_none() && report.cluster.is_some() {
                let early = (link.clone(), report.clone());
                state.early_reports.insert(Arc::clone(&link.address), early);
                self.early_report.notify_one();
            }
            state.apply_report(link, report);
            rejection = state.tracker.rejection(&link.address);
        });
        rejection.map_or(Ok(()), Err)
    }

    /// Ends the wait for silent seeds in time. Never returns.
    pub(super) async fn limit_seed_wait(&self) {
        self.early_report.notified().await;
        lenient_sleep(SEED_WAIT).await;
        self.change(|state| state.tracker.end_seed_wait());
        std::future::pending().await
    }

    pub(super) fn on_connection_lost(&self, address: &str, why: String) {
        self.change(|state| {
            state.links.remove(address);
            state.early_reports.remove(address);
            state.tracker.on_connection_lost(address, why);
        });
    }

    pub(super) fn on_address_removed(&self, address: &str) {
        self.change(|state| {
            state.links.remove(address);
            state.early_reports.remove(address);
            state.tracker.on_address_removed(address);
        });
    }

    pub(super) fn on_operator_port(&self) {
        self.change(|state| state.tracker.stay_at_seeds());
    }

    pub(super) fn stays_at_seeds(&self) -> bool {
        self.lock().tracker.stays_at_seeds()
    }

    /// Whether the report is of this cluster, and names a later leader.
    pub(super) fn knows_less_than(&self, report: &ReplicaReport) -> bool {
        let tracker = &self.lock().tracker;
        report.cluster == tracker.cluster_id()
            && report.leader.as_ref().map(Leader::rank) > tracker.latest_leader().map(Leader::rank)
    }

    /// Takes a report that is not from a connection's own topology stream.
    pub(super) fn learn_leader(&self, report: &ReplicaReport) {
        if let Some(leader) = report.leader.clone().filter(|_| self.knows_less_than(report)) {
            self.on_leader_hint(leader);
        }
    }

    pub(crate) fn on_campaign(&self) {
        self.has_candidate.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_candidate(&self) -> bool {
        self.has_candidate.load(Ordering::Relaxed)
    }

    /// Whether the client has reached its cluster, but never a member at an address of its own.
    pub(super) fn is_behind_balancer(&self) -> bool {
        let tracker = &self.lock().tracker;
        tracker.cluster_id().is_some() && !tracker.had_direct_path()
    }

    pub(super) fn is_seed(&self, address: &str) -> bool {
        self.lock().tracker.is_seed(address)
    }

    pub(super) fn had_direct_path(&self) -> bool {
        self.lock().tracker.had_direct_path()
    }

    /// Whether no replica responds.
    pub(super) fn is_disconnected(&self) -> bool {
        self.lock().links.is_empty()
    }

    pub(super) fn next_connection_id(&self) -> u64 {
        let mut state = self.lock();
        state.last_connection_id += 1;
        state.last_connection_id
    }

    /// Dials the addresses without a connection, for when no replica is left to name the next leader.
    pub(super) fn redial_others(&self) {
        self.change(|state| state.tracker.hurry_redials());
    }

    pub(super) fn urgent_redials(&self) -> watch::Receiver<u64> {
        self.urgent_redials.subscribe()
    }

    /// Why calls fail at once. A client that has logged in before waits for its file to get the right password instead.
    fn denial(&self, tracker: &LeaderTracker) -> Option<String> {
        let Authentication::Handshake(credentials) = &self.authentication else {
            return None;
        };
        let may_wait = credentials.can_reload() && tracker.cluster_id().is_some();
        (!may_wait && tracker.is_password_unknown()).then(|| {
            let rejection = credentials.rejection();
            format!("{rejection}. If the replicas have certificates of their own, give the client their CA")
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds the lock. If something did, the cached state would still be useful.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state and publishes the result under the same lock, so that views appear in order.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        state.apply_early_reports();
        let view = match self.denial(&state.tracker).filter(|_| !state.closed) {
            Some(message) => TopologyView::denying(message),
            None => state.view(),
        };
        self.views.send_if_modified(|old| {
            let modified = !old.is_same_as(&view);
            if modified {
                *old = Arc::new(view);
            }
            modified
        });
        let leader = state.tracker.leader().filter(|_| !state.closed).cloned();
        self.leaders.send_if_modified(|old| set_if_changed(old, leader));
        let latest = state.tracker.latest_leader().map(|leader| leader.node);
        self.latest_leader
            .send_if_modified(|old| set_if_changed(old, latest));
        self.addresses_to_dial
            .send_if_modified(|old| set_if_changed(old, state.tracker.addresses_to_dial()));
        self.urgent_redials
            .send_if_modified(|old| set_if_changed(old, state.tracker.urgent_redials()));
    }
}

fn set_if_changed<T: PartialEq>(old: &mut T, new: T) -> bool {
    let modified = *old != new;
    *old = new;
    modified
}

impl State {
    fn apply_report(&mut self, link: &Link, report: ReplicaReport) {
        let address = &link.address;
        if self.tracker.on_report(address, report) {
            self.links.insert(Arc::clone(address), link.clone());
        } else {
            self.links.remove(address);
        }
    }

    fn apply_early_reports(&mut self) {
        if self.tracker.cluster_id().is_some() {
            for (link, report) in std::mem::take(&mut self.early_reports).into_values() {
                self.apply_report(&link, report);
            }
        }
    }

    fn view(&self) -> TopologyView {
        let cached_leader = self.tracker.leader().cloned();
        let leader_version = self.tracker.leader_version();
        let routes = self.tracker.responding_nodes().into_iter().filter_map(|node| {
            let link = self.links.get(self.tracker.address_of(node)?)?;
            Some(Route {
                node,
                address: Arc::clone(&link.address),
                connection_id: link.id,
                leader_version,
                is_leader: cached_leader.as_ref().is_some_and(|leader| leader.node == node),
                transport: link.transport.to_node(node),
                is_detour: self.tracker.responder_at(&link.address) != Some(node),
            })
        });
        let routes: Vec<Route> = routes.collect();
        TopologyView {
            forwarding_route: routes
                .first()
                .filter(|_| !self.tracker.had_direct_path())
                .cloned(),
            closed: self.closed,
            denial: None,
            leader_version,
            leader_route: routes.iter().find(|route| route.is_leader).cloned(),
            cached_leader,
            routes,
        }
    }
}

impl TopologyView {
    /// Has only a route that denies every call, as a replica does after a wrong password.
    fn denying(message: String) -> Self {
        let route = Route {
            node: NodeId(0),
            address: "the cluster".into(),
            connection_id: 0,
            leader_version: 0,
            is_leader: true,
            transport: Transport::failing(denied_status(message.clone())),
            is_detour: false,
        };
        Self {
            leader_route: Some(route.clone()),
            forwarding_route: Some(route.clone()),
            routes: vec![route],
            denial: Some(message),
            ..Self::default()
        }
    }

    pub(super) fn newest_connection(&self) -> Option<u64> {
        self.routes.iter().map(|route| route.connection_id).max()
    }

    fn is_same_as(&self, other: &Self) -> bool {
        let connections = |view: &Self| {
            view.routes
                .iter()
                .map(|r| (r.node, r.connection_id, r.is_leader))
                .collect::<Vec<_>>()
        };
        let summary = |view: &Self| (view.closed, view.leader_version, view.cached_leader.is_some());
        summary(self) == summary(other) && connections(self) == connections(other)
    }
}

pub(crate) async fn wait_until_closed(views: &mut watch::Receiver<Arc<TopologyView>>) {
    // An error means that the topology is gone, and the client with it.
    let _ = views.wait_for(|view| view.closed).await;
}

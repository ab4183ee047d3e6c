//! The connections and the cached leader that a client's tasks share, and the views published from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_api::v1;
use quorate_types::NodeId;
use tokio::sync::{Notify, watch};

use super::report::{Leader, ReplicaReport};
use super::tracker::LeaderTracker;
use crate::login::Login;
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
}

#[derive(Debug)]
pub(crate) struct Topology {
    state: Mutex<State>,
    pub(super) views: watch::Sender<Arc<TopologyView>>,
    leaders: watch::Sender<Option<Leader>>,
    pub(super) addresses_to_dial: watch::Sender<BTreeSet<String>>,
    /// Incremented when the leader becomes unreachable, so that redials skip their backoff.
    urgent_redials: watch::Sender<u64>,
    pub(super) late_response: Notify,
    pub(super) replicas_report_ips: AtomicBool,
    pub(super) login: Option<Arc<Login>>,
}

#[derive(Debug)]
struct State {
    tracker: LeaderTracker,
    transports: BTreeMap<Arc<str>, (u64, Transport)>,
    last_connection_id: u64,
    closed: bool,
}

impl Topology {
    pub(crate) fn new(seeds: impl IntoIterator<Item = String>, login: Option<Login>) -> Self {
        let tracker = LeaderTracker::new(seeds);
        Self {
            addresses_to_dial: watch::Sender::new(tracker.addresses_to_dial()),
            state: Mutex::new(State {
                tracker,
                transports: BTreeMap::new(),
                last_connection_id: 0,
                closed: false,
            }),
            views: watch::Sender::new(Arc::new(TopologyView::default())),
            leaders: watch::Sender::new(None),
            urgent_redials: watch::Sender::new(0),
            late_response: Notify::new(),
            replicas_report_ips: AtomicBool::new(false),
            login: login.map(Arc::new),
        }
    }

    pub(crate) fn watch_view(&self) -> watch::Receiver<Arc<TopologyView>> {
        self.views.subscribe()
    }

    pub(crate) fn watch_leader(&self) -> watch::Receiver<Option<Leader>> {
        self.leaders.subscribe()
    }

    pub(crate) fn members(&self) -> Vec<v1::MemberInfo> {
        self.lock().tracker.members().to_vec()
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

    pub(super) fn on_report(
        &self,
        address: &Arc<str>,
        connection_id: u64,
        transport: &Transport,
        report: ReplicaReport,
    ) {
        self.change(|state| {
            if state.tracker.on_report(address, report) {
                state
                    .transports
                    .insert(Arc::clone(address), (connection_id, transport.clone()));
            } else {
                state.transports.remove(address);
            }
        });
    }

    pub(super) fn on_connection_lost(&self, address: &str, why: String) {
        self.change(|state| {
            state.transports.remove(address);
            state.tracker.on_connection_lost(address, why);
        });
    }

    pub(super) fn on_address_removed(&self, address: &str) {
        self.change(|state| {
            state.transports.remove(address);
            state.tracker.on_address_removed(address);
        });
    }

    /// Whether no replica responds.
    pub(super) fn is_disconnected(&self) -> bool {
        self.lock().transports.is_empty()
    }

    pub(super) fn next_connection_id(&self) -> u64 {
        let mut state = self.lock();
        state.last_connection_id += 1;
        state.last_connection_id
    }

    pub(super) fn urgent_redials(&self) -> watch::Receiver<u64> {
        self.urgent_redials.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds the lock. If something did, the cached state would still be useful.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state and publishes the result under the same lock, so that views appear in order.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        let view = state.view();
        self.views.send_if_modified(|old| {
            let modified = !old.is_same_as(&view);
            if modified {
                *old = Arc::new(view);
            }
            modified
        });
        let leader = state.tracker.leader().filter(|_| !state.closed).cloned();
        self.leaders.send_if_modified(|old| set_if_changed(old, leader));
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
    fn view(&self) -> TopologyView {
        let cached_leader = self.tracker.leader().cloned();
        let leader_version = self.tracker.leader_version();
        let routes = self.tracker.responding_nodes().into_iter().filter_map(|node| {
            let (address, (connection_id, transport)) =
                self.transports.get_key_value(self.tracker.address_of(node)?)?;
            Some(Route {
                node,
                address: Arc::clone(address),
                connection_id: *connection_id,
                leader_version,
                is_leader: cached_leader.as_ref().is_some_and(|leader| leader.node == node),
                transport: transport.clone(),
            })
        });
        let routes: Vec<Route> = routes.collect();
        TopologyView {
            closed: self.closed,
            leader_version,
            leader_route: routes.iter().find(|route| route.is_leader).cloned(),
            cached_leader,
            routes,
        }
    }
}

impl TopologyView {
    fn is_same_as(&self, other: &Self) -> bool {
        let connections = |view: &Self| {
            view.routes
                .iter()
                .map(|r| (r.connection_id, r.is_leader))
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

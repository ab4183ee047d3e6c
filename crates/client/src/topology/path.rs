//! Chooses the path to the leader: direct, or through a replica that relays. See docs/clients.md.
//!
//! The path is in doubt while the leader has no connection, or after an overdue response. Another path takes
//! over only if a new connection works there, and after that neither the old connection nor a new one works on
//! the current path. So a busy or dead leader, a full link or an outage of all paths changes nothing.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use quorate_api::v1;
use quorate_host::{Network, entropy};
use quorate_tls::ClientTls;
use quorate_types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::breaker::Breaker;
use super::connection::Connection;
use super::overdue::OVERDUE_AFTER;
use super::state::{Link, Topology};
use super::tunnel::TunnelNetwork;

/// How long a probe or a redial may take before new connections are tried. Most failovers are over by then.
const DOUBT_TIMEOUT: Duration = Duration::from_millis(500);
/// Each path starts this long after the one before it. The current path's last chance lasts at least as long.
const STAGGER: Duration = Duration::from_millis(250);
/// These double with each search that finds no path, up to three times.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// The pause after a check that opened connections. More checks would add to the load of a busy leader or link.
const BUSY_PAUSE: Duration = Duration::from_secs(5);
/// The interval between the checks of the direct path. It doubles with each return, up to five times.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);
/// After a return to the direct path, the calls in the tunnel have this long to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// More than a jumbo frame.
const PADDING_BYTES: usize = 10_000;

pub(super) struct Networks {
    /// Includes TLS.
    pub(super) direct: Arc<dyn Network>,
    pub(super) plain: Arc<dyn Network>,
    pub(super) tls: Option<ClientTls>,
}

/// The first replica on the way to the leader.
#[derive(Clone, PartialEq)]
enum Path {
    Direct(Arc<str>),
    Through(Arc<str>),
}

/// The relayed connection that is in use, until this is dropped.
struct Tunnel<'a> {
    topology: &'a Topology,
    link: Link,
    watching: BoxFuture<'a, String>,
}

impl Drop for Tunnel<'_> {
    fn drop(&mut self) {
        self.topology.on_address_removed(&self.link.address);
    }
}

/// Chooses the path to each leader in turn. Never returns.
pub(super) async fn keep_path(topology: &Topology, networks: &Networks) {
    let mut leaders = topology.latest_leader.subscribe();
    loop {
        let leader = leaders.borrow_and_update().clone();
        let choosing = async {
            let Some((node, address)) = leader else {
                return std::future::pending().await;
            };
            let chooser = PathChooser {
                topology,
                networks,
                leader: node,
                address: address.into(),
            };
            Box::pin(chooser.run()).await;
        };
        tokio::select! {
            biased;
            _ = leaders.changed() => {}
            () = choosing => {}
        }
    }
}

struct PathChooser<'a> {
    topology: &'a Topology,
    networks: &'a Networks,
    leader: NodeId,
    /// The leader's advertised address, which its certificate names.
    address: Arc<str>,
}

impl<'a> PathChooser<'a> {
    async fn run(&self) {
        let mut returns = 0;
        let mut tunnel: Option<(Path, Tunnel<'a>)> = None;
        loop {
            let found = match &mut tunnel {
                None => Some(self.find_better_path(None).await),
                Some((path, tunnel)) => tokio::select! {
                    biased;
                    why = &mut tunnel.watching => {
                        tracing::info!(why, "lost the relayed connection to the leader");
                        tunnel.link.breaker.break_after(Duration::ZERO);
                        None
                    }
                    found = self.find_better_path(Some(path)) => Some(found),
                    () = self.wait_for_direct_path(RETURN_INTERVAL * (1 << returns)) => {
                        tracing::info!(leader = %self.address, "the direct path to the leader works again");
                        tunnel.link.breaker.break_after(DRAIN_TIMEOUT);
                        returns = (returns + 1).min(5);
                        None
                    }
                },
            };
            let stalled = self.link_in_use().filter(|_| found.is_some());
            tunnel = match found {
                Some((Path::Through(relay), connection)) => {
                    let tunnel = self.use_tunnel(&relay, connection);
                    Some((Path::Through(relay), tunnel))
                }
                Some((Path::Direct(_), _)) | None => None,
            };
            // Its calls and sessions resume on the new path.
            if let Some(stalled) = stalled {
                stalled.breaker.break_after(Duration::ZERO);
            }
        }
    }

    fn use_tunnel(&self, relay: &str, mut connection: Connection) -> Tunnel<'a> {
        tracing::warn!(leader = %self.address, relay, "reaching the leader through another replica");
        connection.link.address = format!("{} through {relay}", self.address).into();
        connection.link.is_tunnel = true;
        Tunnel {
            topology: self.topology,
            link: connection.link.clone(),
            watching: connection.watch(self.topology),
        }
    }

    /// Waits until the current path fails and another works. `tunnel` is the current path, unless it is direct.
    async fn find_better_path(&self, tunnel: Option<&Path>) -> (Path, Connection) {
        let (mut failures, mut pause) = (0, OVERDUE_AFTER);
        loop {
            if failures == 0 {
                self.wait_for_doubt(pause).await;
            }
            let current = self.link_in_use().map(|link| {
                let direct = || Path::Direct(Arc::clone(&link.address));
                (tunnel.cloned().unwrap_or_else(direct), link)
            });
            if let Some((path, link)) = &current
                && (link.id_at_replica.is_none() || self.paths().iter().all(|other| other == path))
            {
                failures = 0;
                continue;
            }
            let (scale, id) = (1 << failures.min(3), current.as_ref().map(|(_, link)| link.id));
            let search = async {
                sleep(DOUBT_TIMEOUT).await;
                let Ok(Some(found)) = timeout(SEARCH_TIMEOUT * scale, self.search(current.as_ref())).await
                else {
                    sleep((SEARCH_PAUSE * scale).mul_f64(1.0 + entropy::random_fraction())).await;
                    return ControlFlow::Continue(failures + 1);
                };
                // This comes last, so that the current path does not lose to one that was tried after an outage.
                let (path, connection, took) = found;
                if let Some((current, _)) = &current
                    && let Ok(Some(_)) = timeout(STAGGER + 2 * took, self.open(current, 0)).await
                {
                    return ControlFlow::Continue(0);
                }
                ControlFlow::Break((path, connection))
            };
            let began = Instant::now();
            (failures, pause) = tokio::select! {
                biased;
                () = self.wait_for_link(|now| now != id) => (0, OVERDUE_AFTER),
                () = confirm(current.as_ref().map(|(_, link)| link)) => {
                    (0, if began.elapsed() < DOUBT_TIMEOUT { OVERDUE_AFTER } else { BUSY_PAUSE })
                }
                found = Box::pin(search) => match found {
                    ControlFlow::Break(found) => return found,
                    ControlFlow::Continue(failures) => (failures, BUSY_PAUSE),
                },
            };
        }
    }

    async fn wait_for_doubt(&self, pause: Duration) {
        let overdue = async {
            sleep(pause).await;
            self.topology.overdue_response.notified().await;
        };
        tokio::select! {
            biased;
            () = self.wait_for_link(|id| id.is_none()) => {}
            () = overdue => {}
        }
    }

    /// Returns the first of the other paths that works, and how long its connection took.
    async fn search(&self, current: Option<&(Path, Link)>) -> Option<(Path, Connection, Duration)> {
        let replaces = current.and_then(|(_, link)| link.id_at_replica).unwrap_or(0);
        let mut paths = self.paths();
        paths.retain(|path| current.is_none_or(|(current, _)| current != path));
        let attempts = paths.into_iter().zip(0_u32..);
        let mut attempts = FuturesUnordered::from_iter(attempts.map(|(path, position)| async move {
            sleep(STAGGER * position).await;
            let began = Instant::now();
            let connection = self.open(&path, replaces).await?;
            Some((path, connection, began.elapsed()))
        }));
        loop {
            if let Some(found) = attempts.next().await? {
                return Some(found);
            }
        }
    }

    async fn wait_for_direct_path(&self, interval: Duration) {
        loop {
            sleep(interval).await;
            if let Some(direct @ Path::Direct(_)) = self.paths().first()
                && let Ok(Some(_)) = timeout(SEARCH_TIMEOUT, self.open(direct, 0)).await
            {
                return;
            }
        }
    }

    /// Returns a new connection to the leader, once large packets have passed in both directions.
    async fn open(&self, path: &Path, replaces: u64) -> Option<Connection> {
        let (network, address) = match path {
            Path::Direct(address) => (Arc::clone(&self.networks.direct), address),
            Path::Through(relay) => (self.network_through(relay), &self.address),
        };
        let opening = async {
            let connection =
                Connection::open(self.topology, network, Arc::clone(address), Breaker::default()).await?;
            if connection.first_report.node != self.leader {
                return Err("another replica responds".to_owned());
            }
            let mut request = v1::ProbePathRequest::default();
            request.padding = vec![0; PADDING_BYTES];
            (request.relayed, request.replaces) = (matches!(path, Path::Through(_)), replaces);
            probe(&connection.link, request).await?;
            Ok(connection)
        };
        let (Path::Direct(first) | Path::Through(first)) = path;
        let log = |why: &String| tracing::debug!(%first, why, "a path to the leader does not work");
        opening.await.inspect_err(log).ok()
    }

    fn network_through(&self, relay: &Arc<str>) -> Arc<dyn Network> {
        let tunnel = Arc::new(TunnelNetwork {
            inner: Arc::clone(&self.networks.plain),
            relay: Arc::clone(relay),
            leader: self.leader,
        });
        match &self.networks.tls {
            Some(tls) => tls.network(tunnel),
            None => tunnel,
        }
    }

    /// One path for each replica that responds: the direct one first, and the others in varying order.
    fn paths(&self) -> Vec<Path> {
        let mut links = self.topology.direct_links();
        links.retain(|(_, link)| link.id_at_replica.is_some());
        if !links.is_empty() {
            let first = entropy::random_index(links.len());
            links.rotate_left(first);
        }
        links.sort_by_key(|(node, _)| *node != self.leader);
        let path = |(node, link): (NodeId, Link)| match node == self.leader {
            true => Path::Direct(link.address),
            false => Path::Through(link.address),
        };
        links.into_iter().map(path).collect()
    }

    fn link_in_use(&self) -> Option<Link> {
        self.topology.link_to(self.leader)
    }

    /// Waits until `condition` holds for the id of the connection to the leader.
    async fn wait_for_link(&self, condition: impl Fn(Option<u64>) -> bool) {
        let mut views = self.topology.watch_view();
        let holds = views.wait_for(|view| {
            let route = view.routes.iter().find(|route| route.node == self.leader);
            condition(route.map(|route| route.connection_id))
        });
        // This cannot fail, because the topology holds the sender.
        let _ = holds.await;
    }
}

/// Returns only if there is a connection, and it responds.
async fn confirm(link: Option<&Link>) {
    if let Some(link) = link
        && probe(link, v1::ProbePathRequest::default()).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

async fn probe(link: &Link, request: v1::ProbePathRequest) -> Result<(), String> {
    let mut client = v1::paths_client::PathsClient::new(link.transport.clone());
    let response = Box::pin(client.probe(request)).await;
    response.map(drop).map_err(|status| status.to_string())
}

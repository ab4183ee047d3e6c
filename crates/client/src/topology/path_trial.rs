//! Tries the paths to one leader: direct, through a tunnel, or through a replica that forwards.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_host::{Network, entropy};
use quorate_tls::ClientTls;
use quorate_types::NodeId;
use tokio::time::Instant;

use super::breaker::Breaker;
use super::connection::Connection;
use super::state::{Link, Topology};
use super::tunnel::TunnelNetwork;

/// More than a jumbo frame.
const PADDING_BYTES: usize = 10_000;

pub(super) struct Networks {
    /// Includes TLS.
    pub(super) direct: Arc<dyn Network>,
    pub(super) plain: Arc<dyn Network>,
    pub(super) tls: Option<ClientTls>,
}

/// The first address on the way to the leader.
#[derive(Clone, PartialEq)]
pub(super) enum Path {
    Direct(Arc<str>),
    Through(Arc<str>),
}

/// A path on which large packets have passed in both directions.
pub(super) struct Found {
    pub(super) path: Path,
    pub(super) connection: Connection,
    /// The connection was open before, and has other uses.
    pub(super) is_shared: bool,
    pub(super) took: Duration,
}

pub(super) struct PathTrials<'a> {
    pub(super) topology: &'a Topology,
    pub(super) networks: &'a Networks,
    pub(super) leader: NodeId,
    /// The leader's advertised address, which its certificate names.
    pub(super) address: Arc<str>,
}

impl PathTrials<'_> {
    /// Opens a new connection, unless `shared` is one.
    pub(super) async fn try_path(&self, path: Path, shared: Option<Link>, replaces: u64) -> Option<Found> {
        let (began, is_shared) = (Instant::now(), shared.is_some());
        let (Path::Direct(first) | Path::Through(first)) = &path;
        let opened = match (shared, &path) {
            (Some(link), _) => self.forward_over(link, replaces).await,
            (None, Path::Direct(_)) => self.dial(first, replaces).await,
            // A tunnel keeps TLS from end to end, but passes only proxies that copy bytes.
            (None, Path::Through(_)) if self.topology.had_direct_path() => {
                or_else(self.tunnel(first, replaces), self.dial(first, replaces)).await
            }
            (None, Path::Through(_)) => {
                or_else(self.dial(first, replaces), self.tunnel(first, replaces)).await
            }
        };
        let log = |why: &String| tracing::debug!(%first, why, "a path to the leader does not work");
        let connection = opened.inspect_err(log).ok()?;
        Some(Found {
            path,
            connection,
            is_shared,
            took: began.elapsed(),
        })
    }

    /// One path for each replica that responds: the direct one first, and the others in varying order.
    pub(super) fn paths(&self) -> Vec<(Path, Link)> {
        let mut links = self.topology.direct_links();
        links.retain(|(_, link)| link.id_at_replica.is_some());
        if !links.is_empty() {
            let first = entropy::random_index(links.len());
            links.rotate_left(first);
        }
        links.sort_by_key(|(node, _)| *node != self.leader);
        let path = |(node, link): (NodeId, Link)| match node == self.leader {
            true => (Path::Direct(Arc::clone(&link.address)), link),
            false => (Path::Through(Arc::clone(&link.address)), link),
        };
        links.into_iter().map(path).collect()
    }

    pub(super) async fn probe(&self, link: &Link, request: v1::ProbePathRequest) -> Result<(), String> {
        let mut client = v1::paths_client::PathsClient::new(link.transport.to_node(self.leader));
        let response = Box::pin(client.probe(request)).await;
        response.map(drop).map_err(|status| status.to_string())
    }

    async fn dial(&self, address: &Arc<str>, replaces: u64) -> Result<Connection, String> {
        let (network, address) = (Arc::clone(&self.networks.direct), Arc::clone(address));
        let connection = Connection::open(self.topology, network, address, Breaker::default()).await?;
        // The client's only other connection may lead to a frozen leader.
        self.topology.on_trial_report(&connection.first_report);
        if connection.first_report.node == self.leader {
            return self.verify(connection, replacing(replaces)).await;
        }
        self.forward_over(connection.into_link(), replaces).await
    }

    async fn forward_over(&self, link: Link, replaces: u64) -> Result<Connection, String> {
        let connection = Connection::forwarded(self.topology, link, self.leader).await?;
        self.verify(connection, replacing(replaces)).await
    }

    async fn tunnel(&self, relay: &Arc<str>, replaces: u64) -> Result<Connection, String> {
        let tunnel = Arc::new(TunnelNetwork {
            inner: Arc::clone(&self.networks.plain),
            relay: Arc::clone(relay),
            leader: self.leader,
        });
        let network = match &self.networks.tls {
            Some(tls) => tls.network(tunnel),
            None => tunnel,
        };
        let address = Arc::clone(&self.address);
        let connection = Connection::open(self.topology, network, address, Breaker::default()).await?;
        let mut request = replacing(replaces);
        request.relayed = true;
        self.verify(connection, request).await
    }

    async fn verify(
        &self,
        connection: Connection,
        mut probe: v1::ProbePathRequest,
    ) -> Result<Connection, String> {
        if connection.first_report.node != self.leader {
            return Err("another replica responds".to_owned());
        }
        probe.padding = vec![0; PADDING_BYTES];
        self.probe(&connection.link, probe).await?;
        Ok(connection)
    }
}

async fn or_else(
    first: impl Future<Output = Result<Connection, String>>,
    second: impl Future<Output = Result<Connection, String>>,
) -> Result<Connection, String> {
    match first.await {
        Ok(connection) => Ok(connection),
        Err(first) => second.await.map_err(|second| format!("{first}; {second}")),
    }
}

fn replacing(connection: u64) -> v1::ProbePathRequest {
    v1::ProbePathRequest {
        replaces: connection,
        ..Default::default()
    }
}

//! Tries the paths to one leader: direct, or through a replica that forwards.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_host::{Network, entropy};
use quorate_types::NodeId;
use tokio::time::Instant;

use super::breaker::Breaker;
use super::connection::Connection;
use super::state::{Link, Topology};

/// More than a jumbo frame.
const PADDING_BYTES: usize = 10_000;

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
    pub(super) network: &'a Arc<dyn Network>,
    pub(super) leader: NodeId,
    /// The leader's advertised address.
    pub(super) address: Arc<str>,
}

impl PathTrials<'_> {
    /// Opens a new connection, unless `shared` is one.
    pub(super) async fn try_path(&self, path: Path, shared: Option<Link>, replaces: u64) -> Option<Found> {
        let (began, is_shared) = (Instant::now(), shared.is_some());
        let (Path::Direct(first) | Path::Through(first)) = &path;
        let opened = match shared {
            Some(link) => self.forward_over(link, replaces).await,
            None => self.dial(first, replaces).await,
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
        let (network, address) = (Arc::clone(self.network), Arc::clone(address));
        let connection = Connection::open(self.topology, network, address, Breaker::default()).await?;
        // The client's only other connection may lead to a frozen leader.
        self.topology.on_trial_report(&connection.first_report);
        if connection.first_report.node == self.leader {
            return self.verify(connection, replaces).await;
        }
        self.forward_over(connection.into_link(), replaces).await
    }

    async fn forward_over(&self, link: Link, replaces: u64) -> Result<Connection, String> {
        let connection = Connection::forwarded(self.topology, link, self.leader).await?;
        self.verify(connection, replaces).await
    }

    async fn verify(&self, connection: Connection, replaces: u64) -> Result<Connection, String> {
        if connection.first_report.node != self.leader {
            return Err("another replica responds".to_owned());
        }
        let probe = v1::ProbePathRequest {
            padding: vec![0; PADDING_BYTES],
            replaces,
        };
        self.probe(&connection.link, probe).await?;
        Ok(connection)
    }
}

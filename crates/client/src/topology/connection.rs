//! One connection to a replica, with the topology stream that shows whether the replica is alive.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_api::v1;
use quorate_host::{LastReadError, Network, channel_endpoint, connect_lazy_with_keepalive};
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

use super::breaker::Breaker;
use super::report::ReplicaReport;
use super::state::{Link, Topology};
use crate::status_text::describe_status;
use crate::timers::TIMEOUT;
use crate::transport::Transport;

/// The longest that a lookup, the handshakes and the first response may take together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection is pinged only once a report is overdue: with tens of thousands of connections, pings of healthy ones
/// would keep both ends busy.
const PING_AFTER: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// A `WatchTopology` response header.
const CONNECTION_ID_HEADER: &str = "quorate-connection-id";
/// A `WatchTopology` response header of a replica's address for operators.
const OPERATOR_PORT_HEADER: &str = "quorate-operator-port";
/// Why a connection is left whose streams may continue.
pub(super) const RETIRED: &str = "takes no new requests on its connection";
/// Why a connection ends whose replica is about to stop.
const STOPPING: &str = "closed the topology stream";

/// A connection on which a replica has sent its first report.
pub(super) struct Connection {
    pub(super) link: Link,
    pub(super) first_report: ReplicaReport,
    reports: Streaming<v1::Topology>,
    read_error: LastReadError,
}

/// Hands a connection that the path search has dialled to the task that keeps its address connected.
#[derive(Clone, Default)]
pub(super) struct Successor(Arc<Mutex<Option<(u64, Connection)>>>);

impl Successor {
    /// Closes `old`.
    pub(super) fn replace(&self, old: &Link, new: Connection) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((old.id, new));
        old.breaker.close();
    }

    pub(super) fn take(&self, old: u64) -> Option<Connection> {
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slot.take_if(|(id, _)| *id == old).map(|(_, new)| new)
    }
}

/// Ends the dial of an attempt that is dropped or fails.
struct AttemptGuard(Option<Breaker>);

impl Drop for AttemptGuard {
    fn drop(&mut self) {
        if let Some(breaker) = &self.0 {
            breaker.close();
        }
    }
}

impl Connection {
    /// Connects to `address`. The error is the reason in words.
    pub(super) fn open(
        topology: &Topology,
        network: Arc<dyn Network>,
        address: Arc<str>,
        breaker: Breaker,
    ) -> BoxFuture<'_, Result<Self, String>> {
        Box::pin(async move {
            let endpoint = channel_endpoint(&address, CONNECT_TIMEOUT)
                .map_err(|error| format!("is not a valid address ({error})"))?;
            let (read_error, mut guard) = (LastReadError::default(), AttemptGuard(Some(breaker.clone())));
            let network = breaker.network(network);
            let (channel, traffic) =
                connect_lazy_with_keepalive(endpoint, network, &read_error, PING_AFTER, PING_TIMEOUT);
            let transport = Transport::new(channel, topology.authentication.clone(), traffic);
            let mut client = v1::cluster_client::ClusterClient::new(transport.clone());
            let opening = async {
                let mut request = topology.request_of_process(v1::WatchTopologyRequest::default());
                let dialled = MetadataValue::from_bytes(address.as_bytes());
                request.metadata_mut().insert_bin("quorate-dialled-bin", dialled);
                let (headers, mut reports, _) = client.watch_topology(request).await?.into_parts();
                Ok::<_, Status>((headers, reports.message().await?, reports))
            };
            let (headers, first_report, reports) = timeout(CONNECT_TIMEOUT, opening)
                .await
                .map_err(|_| format!("no response within {CONNECT_TIMEOUT:?}"))?
                .map_err(|status| read_error.explain(describe_status(&status)))?;
            topology.on_headers(&headers);
            if headers.contains_key(OPERATOR_PORT_HEADER) {
                topology.on_operator_port();
            }
            let first_report = ReplicaReport::from_proto(first_report.ok_or(STOPPING)?);
            let id_at_replica = headers.get(CONNECTION_ID_HEADER);
            guard.0 = None;
            Ok(Self {
                link: Link {
                    address,
                    id: topology.next_connection_id(),
                    id_at_replica: id_at_replica
                        .and_then(|id| id.to_str().ok()?.parse().ok())
                        .unwrap_or(0),
                    transport,
                    breaker,
                },
                first_report,
                reports,
                read_error,
            })
        })
    }

    /// Puts the connection to use at once. The future reads its reports until that fails, and returns the reason.
    pub(super) fn watch(self, topology: &Topology) -> BoxFuture<'_, String> {
        let Self {
            link,
            first_report,
            mut reports,
            read_error,
        } = self;
        let mut accepted = topology.on_report(&link, first_report);
        Box::pin(async move {
            loop {
                if let Err(why) = accepted {
                    return why;
                }
                let report = tokio::select! {
                    biased;
                    report = link.transport.traffic.unless_stalled(TIMEOUT, reports.message()) => report,
                    () = link.transport.wait_until_retired() => return RETIRED.to_owned(),
                };
                accepted = match report {
                    Some(Ok(Some(report))) => topology.on_report(&link, ReplicaReport::from_proto(report)),
                    Some(Ok(None)) => return STOPPING.to_owned(),
                    Some(Err(status)) => return read_error.explain(describe_status(&status)),
                    None => return format!("sent nothing for {TIMEOUT:?}"),
                };
            }
        })
    }
}

//! The connection to one address, with the topology stream that shows whether the replica is alive.
//!
//! A connection that breaks or falls silent is replaced by a new channel, so that requests never queue behind
//! a reconnection attempt. The host name is resolved each time.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_host::{LastReadError, Network, channel_endpoint, connect_lazy_with_keepalive, entropy};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::backoff::{Backoff, DELAY_MAX};
use super::report::ReplicaReport;
use super::rotation::network_after;
use super::state::Topology;
use crate::status_text::describe_status;
use crate::transport::Transport;

/// A connection that is silent for this long is pinged. Replicas repeat their report every four seconds, so
/// healthy ones are never pinged: with tens of thousands of connections, pings would keep both ends busy.
const PING_AFTER: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// A topology stream is dead after three missed reports, unless other data still arrives on its connection.
const SILENCE_MAX: Duration = Duration::from_secs(12);

/// Keeps a connection to `address` until the task is aborted.
pub(super) async fn keep_connected(topology: Arc<Topology>, network: Arc<dyn Network>, address: Arc<str>) {
    let mut urgent_redials = topology.urgent_redials();
    let mut backoff = Backoff::default();
    // Counted only while no replica responds: one that does names the others.
    let mut failures = 0;
    loop {
        let mut first_response_at = None;
        let why = watch_replica(
            &topology,
            &network_after(failures, &network),
            &address,
            &mut backoff,
            &mut first_response_at,
        )
        .await;
        let lifetime = first_response_at.map_or(Duration::ZERO, |at: Instant| at.elapsed());
        tracing::debug!(%address, why, "no connection to a replica");
        topology.on_connection_lost(&address, why);
        failures = if topology.is_disconnected() {
            failures + 1
        } else {
            0
        };
        // Redials skip their backoff when the leader becomes unreachable. Ignore the signal that this
        // disconnect caused, or a replica that breaks every connection would be dialled in a tight loop.
        urgent_redials.mark_unchanged();
        let delay = backoff.next_delay(lifetime, topology.is_disconnected(), entropy::random_fraction());
        tokio::select! {
            biased;
            changed = urgent_redials.changed() => match changed {
                Ok(()) => sleep(delay.min(Backoff::urgent_delay(entropy::random_fraction()))).await,
                Err(_) => sleep(DELAY_MAX).await,
            },
            () = sleep(delay) => {}
        }
    }
}

/// Reads the topology stream of the replica at `address` until it fails, and returns the reason. Sets
/// `first_response_at` when the replica first responds.
async fn watch_replica(
    topology: &Topology,
    network: &Arc<dyn Network>,
    address: &Arc<str>,
    backoff: &mut Backoff,
    first_response_at: &mut Option<Instant>,
) -> String {
    let response_timeout = backoff.response_timeout();
    let endpoint = match channel_endpoint(address, response_timeout / 2) {
        Ok(endpoint) => endpoint,
        Err(error) => return format!("is not a valid address ({error})"),
    };
    let connection_error = LastReadError::default();
    let (channel, traffic) = connect_lazy_with_keepalive(
        endpoint,
        Arc::clone(network),
        &connection_error,
        PING_AFTER,
        PING_TIMEOUT,
    );
    let transport = Transport::new(channel, topology.login.clone(), traffic);
    let mut client = v1::cluster_client::ClusterClient::new(transport.clone());
    let connection_id = topology.next_connection_id();
    let opening = async {
        let response = client
            .watch_topology(v1::WatchTopologyRequest { hurried: false })
            .await?;
        topology.on_headers(response.metadata());
        let mut stream = response.into_inner();
        let first = stream.message().await?;
        Ok::<_, Status>((stream, first))
    };
    let began = Instant::now();
    let (mut stream, mut message) = match timeout(response_timeout, opening).await {
        Ok(Ok(opened)) => opened,
        Ok(Err(status)) => {
            // The connection attempt timed out.
            if began.elapsed() >= response_timeout / 2 {
                backoff.record_timeout();
            }
            return connection_error.explain(describe_status(&status));
        }
        Err(_) => {
            backoff.record_timeout();
            return format!("no response within {response_timeout:?}");
        }
    };
    *first_response_at = Some(Instant::now());
    loop {
        let Some(report) = message else {
            return "closed the topology stream".to_owned();
        };
        let report = ReplicaReport::from_proto(report);
        topology.on_report(address, connection_id, &transport, report);
        message = match transport
            .traffic
            .unless_stalled(SILENCE_MAX, stream.message())
            .await
        {
            Some(Ok(message)) => message,
            Some(Err(status)) => return connection_error.explain(describe_status(&status)),
            None => return format!("sent nothing for {SILENCE_MAX:?}"),
        };
    }
}

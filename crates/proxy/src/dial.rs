//! Opens a client's connection to a replica, and reports failed dials and stalls to the selector.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::connection::{DisconnectSignal, Http2Connection};
use crate::replicas::ReplicaMonitor;
use crate::selector::Endpoint;

/// A dial is late after this time, plus the round trips of the TCP, TLS and HTTP/2 handshakes.
const LATE_AFTER: Duration = Duration::from_millis(200);
/// The probe connection must also complete this many round trips. Otherwise it is no faster than the dial.
const LATE_ROUND_TRIPS: u32 = 6;
/// The time in which a probe notices that a dial failed because its replica has died.
const REPORT_DELAY: Duration = Duration::from_millis(50);
const REDIAL_DELAY: Duration = Duration::from_millis(500);
/// A connection has stalled if it stays silent while another completes this many round trips.
const STALL_ROUND_TRIPS: u32 = 10;

#[derive(Clone)]
pub(crate) enum DialState {
    Pending,
    /// Calls use the probe connection meanwhile.
    Late,
    Open(Arc<Http2Connection>),
}

pub(crate) struct Dialer {
    pub(crate) replicas: Arc<ReplicaMonitor>,
    pub(crate) target: Arc<Endpoint>,
    pub(crate) disconnect: DisconnectSignal,
    pub(crate) state: watch::Sender<DialState>,
    /// The proxy's own dial never waits behind those of clients, because it renews the fenced leases.
    pub(crate) is_for_client: bool,
}

impl Dialer {
    /// Opens the connection, and returns when it has stalled.
    pub(crate) async fn run(&self) {
        let (replicas, target) = (&self.replicas, &self.target);
        let slot = if self.is_for_client {
            Some(replicas.dial_slot().await)
        } else {
            None
        };
        let probe = replicas.probe_connection(target);
        let round_trip = probe.map_or(Duration::ZERO, |probe| probe.activity.round_trip_max());
        let report_late = async {
            let mut state = self.state.subscribe();
            let delay = join(
                sleep(LATE_AFTER + round_trip * 3),
                replicas.round_trips(LATE_ROUND_TRIPS),
            );
            tokio::select! {
                biased;
                // The first attempt has failed.
                _ = state.changed() => {}
                _ = delay => drop(self.state.send_replace(DialState::Late)),
            }
            // The next client must get to the probe connection too.
            drop(slot);
            std::future::pending().await
        };
        let http2 = tokio::select! {
            biased;
            http2 = Box::pin(self.connect()) => Arc::new(http2),
            never = report_late => never,
        };
        self.state.send_replace(DialState::Open(Arc::clone(&http2)));
        // The client's `Upstream` holds one receiver. Calls and streams hold the others.
        let is_in_use = || self.state.receiver_count() > 1;
        let clients = || replicas.metrics.connections.get();
        http2
            .when_silent(is_in_use, clients, || replicas.round_trips(STALL_ROUND_TRIPS))
            .await;
        tracing::warn!(address = target.address, "replacing a stalled connection");
        replicas.metrics.stalled_connections.inc();
        replicas.update(|selector| selector.on_fault(target, "stalled", None, Instant::now()));
    }

    async fn connect(&self) -> Http2Connection {
        let mut last_error = String::new();
        let mut attempt = 0;
        loop {
            let error = match self.open(&self.target, attempt).await {
                Ok(http2) => return http2,
                Err(error) => error,
            };
            sleep(REPORT_DELAY).await;
            self.state.send_replace(DialState::Late);
            self.replicas.metrics.failed_dials.inc();
            if error != last_error {
                let address = &self.target.address;
                tracing::warn!(address, error, "cannot connect a client to a replica");
                last_error = error;
            }
            self.try_other_replicas().await;
            sleep(REDIAL_DELAY).await;
            attempt += 1;
        }
    }

    /// Causes a switch only if another replica accepts a dial, because a switch gives up working connections.
    async fn try_other_replicas(&self) {
        let others = self.replicas.start_comparison(&self.target).into_iter();
        let mut dials: FuturesUnordered<_> = others
            .map(|other| async move { self.open(&other.target, 0).await.map(|_| other.target.node) })
            .collect();
        while let Some(dialled) = dials.next().await {
            if let Ok(node) = dialled {
                return self.replicas.update(|selector| {
                    selector.on_fault(&self.target, "dial_failed", Some(node), Instant::now());
                });
            }
        }
    }

    async fn open(&self, target: &Endpoint, attempt: usize) -> Result<Http2Connection, String> {
        let network = &*self.replicas.network;
        let (http2, report) =
            Http2Connection::open(network, &target.address, target.socket, &self.disconnect, attempt).await?;
        // Another cluster may have taken over the address since the probe connection was opened.
        self.replicas.check_cluster(&report)?;
        Ok(http2)
    }
}

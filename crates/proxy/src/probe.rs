//! Keeps a connection to every seed and every member, and probes the replica there.
//!
//! A probe is a linearizable read. It therefore also fails at a replica that is cut off from its peers, lags
//! or is stopping. A silent connection is kept until a new one works, because dials may be refused.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{HeaderMap, Method};
use http_body_util::BodyExt;
use quorate_host::running_timeout;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use crate::connection::{DisconnectSignal, Http2Connection};
use crate::replicas::{ProbeConnection, ReplicaMonitor};
use crate::seeds;
use crate::selector::Endpoint;

const PROBE_PATH: &str = "/readyz/linearizable_read";
/// The interval between probes of a replica that is not in use.
const STANDBY_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const TOPOLOGY_INTERVAL: Duration = Duration::from_secs(1);
/// A running replica responds within this time, even if only with an error.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
const DIAL_INTERVAL: Duration = Duration::from_millis(200);
const DELAY_PER_PENDING_DIAL: Duration = Duration::from_millis(150);
/// How long a ping may take before another connection is dialled. TCP resends a lost packet after 200 ms.
const REPLACE_AFTER: Duration = Duration::from_millis(250);

/// Runs until this future is dropped.
pub(crate) async fn probe_all(replicas: Arc<ReplicaMonitor>) {
    let mut probers = BTreeMap::new();
    loop {
        let addresses = replicas.addresses();
        probers.retain(|address: &String, _| {
            let is_kept = addresses.contains(address);
            if !is_kept {
                replicas.on_disconnected(address);
            }
            is_kept
        });
        for address in addresses {
            probers.entry(address).or_insert_with_key(|address| {
                let prober = Prober {
                    replicas: Arc::clone(&replicas),
                    address: address.clone(),
                    dns_lookup: Mutex::new(()),
                };
                AbortOnDropHandle::new(tokio::spawn(Box::pin(prober.run())))
            });
        }
        replicas.update(|_| {});
        sleep(replicas.probe_interval()).await;
    }
}

struct Prober {
    replicas: Arc<ReplicaMonitor>,
    address: String,
    /// Allows one lookup at a time, because each blocks a thread.
    dns_lookup: Mutex<()>,
}

impl Prober {
    async fn run(self) {
        let mut connection = self.connect().await;
        loop {
            self.replicas.on_connected(connection.clone());
            let replace = || async {
                sleep(REPLACE_AFTER + connection.http2.activity.round_trip_max() * 2).await;
                // A new connection to the replica in use reconnects every client, as a switch does.
                sleep(self.replicas.extra_timeout()).await;
                self.connect().await
            };
            let replacement = tokio::select! {
                biased;
                () = self.replicas.generation_ended(connection.target.generation) => None,
                error = self.probe(&connection) => {
                    tracing::warn!(address = self.address, error, "no connection to a replica");
                    None
                }
                new = connection.http2.when_silent(|| false, || 0, replace) => Some(new),
            };
            drop(connection);
            connection = match replacement {
                Some(new) => new,
                None => {
                    self.replicas.on_disconnected(&self.address);
                    sleep(DIAL_INTERVAL).await;
                    self.connect().await
                }
            };
        }
    }

    /// Dials until it succeeds. Attempts overlap, so that none waits for TCP's backoff after a partition. Each
    /// pending attempt delays the next, because more dials would add to the load of a slow or frozen replica.
    async fn connect(&self) -> ProbeConnection {
        let mut next_dial = Instant::now();
        let (mut attempts, mut count) = (FuturesUnordered::new(), 0);
        // Attempts alternate between two addresses, each with its own error.
        let mut logged = [String::new(), String::new()];
        loop {
            tokio::select! {
                biased;
                Some(result) = attempts.next() => match result {
                    Ok(Some(connection)) => return connection,
                    Ok(None) => {}
                    Err(error) => {
                        seeds::record_vote(&self.replicas, &self.address, None);
                        if !logged.contains(&error) {
                            tracing::warn!(address = self.address, error, "no connection to a replica");
                            logged.swap(0, 1);
                            logged[0] = error;
                        }
                    }
                },
                () = sleep_until(next_dial) => {
                    attempts.push(self.dial(count));
                    count += 1;
                    let pending = u32::try_from(attempts.len()).unwrap_or(u32::MAX);
                    next_dial = Instant::now() + DIAL_INTERVAL.max(DELAY_PER_PENDING_DIAL * pending);
                }
            }
        }
    }

    /// Successive attempts alternate between the IP address that other replicas report and the DNS results.
    async fn resolve(&self, attempt: usize) -> Result<Option<SocketAddr>, String> {
        let hint = self.replicas.reported_socket(&self.address);
        let lookup = self.dns_lookup.try_lock();
        if lookup.is_err() || hint.is_some() && attempt.is_multiple_of(2) {
            return Ok(hint);
        }
        let sockets = seeds::resolve(&*self.replicas.network, &self.address).await?;
        let index = if hint.is_some() { attempt / 2 } else { attempt };
        let socket = sockets.get(index % sockets.len().max(1));
        Ok(Some(*socket.ok_or("the name has no address")?))
    }

    /// Returns `None` if an earlier attempt is still resolving the address.
    async fn dial(&self, attempt: usize) -> Result<Option<ProbeConnection>, String> {
        let (replicas, address) = (&self.replicas, &self.address);
        let Some(socket) = self.resolve(attempt).await? else {
            return Ok(None);
        };
        let (http2, report) = Http2Connection::open(
            &*replicas.network,
            address,
            socket,
            &DisconnectSignal::default(),
            attempt,
        )
        .await?;
        seeds::adopt_if_chosen(replicas, address, &report).await;
        replicas.on_report(address, &report)?;
        let target = Endpoint {
            address: address.clone(),
            socket,
            node: report.node,
            is_member_address: report.members.get(address) == Some(&report.node),
            generation: replicas.generation(),
        };
        Ok(Some(ProbeConnection {
            target: Arc::new(target),
            http2: Arc::new(http2),
        }))
    }

    /// Probes until the connection fails, and returns why.
    async fn probe(&self, ProbeConnection { target, http2 }: &ProbeConnection) -> String {
        let replicas = &self.replicas;
        let mut topology_read_at = Instant::now();
        loop {
            let sent = Instant::now();
            let probe = async {
                let response = http2.send(Method::GET, PROBE_PATH, HeaderMap::new(), Body::empty());
                let (head, body) = response.await.ok()?.into_parts();
                body.collect().await.ok()?;
                Some(head.status.is_success())
            };
            let Some(has_passed) = running_timeout(RESPONSE_TIMEOUT, probe)
                .await
                .unwrap_or(Some(false))
            else {
                return "the connection broke".to_owned();
            };
            replicas.update(|selector| {
                selector.set_round_trip_max(&target.address, http2.activity.round_trip_max());
                selector.on_probed(&target.address, sent, Instant::now(), has_passed);
            });
            if topology_read_at.elapsed() >= TOPOLOGY_INTERVAL {
                topology_read_at = Instant::now();
                if let Ok(report) = timeout(RESPONSE_TIMEOUT, http2.read_report()).await
                    && let Err(error) = report.and_then(|report| replicas.on_report(&target.address, &report))
                {
                    return error;
                }
            }
            let is_needed = timeout(STANDBY_PROBE_INTERVAL, replicas.needs_probes_of(target));
            let _ = tokio::join!(sleep(replicas.probe_interval()), is_needed);
        }
    }
}

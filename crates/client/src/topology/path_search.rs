//! Finds a connection on which the leader responds: "Choosing a path" in docs/internals/client-protocol.md.
//!
//! A slow leader is silent too, and a dial would add to its load. So the search dials only while no replica responds.

use std::collections::BTreeSet;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_api::v1;
use quorate_host::Network;
use quorate_types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::breaker::Breaker;
use super::connection::Connection;
use super::report::ReplicaReport;
use super::state::{Link, Topology};
use crate::deadline::{lenient_sleep, lenient_timeout};
use crate::timers::{PATIENCE, PATIENCE_MAX, PROBE_AFTER, REDIAL_MAX, TIMEOUT};

/// More than a jumbo frame.
const PADDING_BYTES: usize = 10_000;

pub(super) struct Found {
    pub(super) link: Link,
    /// A new connection to the address of `link`, which must replace it.
    pub(super) dialled: Option<Connection>,
    took: Duration,
}

/// The probes and dials in flight. Each that fails yields its connection's id.
#[derive(Default)]
struct Trials<'a> {
    running: FuturesUnordered<BoxFuture<'a, Result<Found, Option<u64>>>>,
    probed: BTreeSet<u64>,
}

impl Trials<'_> {
    /// Cancel-safe.
    async fn first_success(&mut self) -> Found {
        while let Some(ended) = self.running.next().await {
            match ended {
                Ok(found) => return found,
                Err(link) => self.probed.retain(|id| Some(*id) != link),
            }
        }
        pending().await
    }
}

#[derive(Clone, Copy)]
pub(super) struct PathSearch<'a> {
    pub(super) topology: &'a Topology,
    pub(super) network: &'a Arc<dyn Network>,
    pub(super) leader: NodeId,
    pub(super) current: Option<&'a Link>,
    /// The wait for silence while a call waits.
    pub(super) patience: Duration,
}

impl<'a> PathSearch<'a> {
    /// Returns only if there is a current connection, and the leader responds on it.
    pub(super) async fn confirm(self) {
        let Some(link) = self.current else {
            return pending().await;
        };
        // A proxy can fail one call and pass the next.
        while !self.probe(link, v1::ProbePathRequest::default()).await {
            sleep(PATIENCE).await;
        }
    }

    /// Data prolongs the wait only up to a limit, because a path can drop large packets in one direction.
    async fn wait_for_silence(self) {
        let (began, longest) = (Instant::now(), self.paced(PATIENCE_MAX));
        loop {
            let heard_at = self.current.and_then(|link| link.breaker.heard_at());
            let heard_at = heard_at.filter(|_| !self.topology.has_candidate());
            let until = heard_at.map_or(began, |at| at.max(began)) + self.patience();
            let left = until
                .min(began + longest)
                .saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            // A call may begin to wait meanwhile.
            lenient_sleep(left.min(PATIENCE)).await;
        }
    }

    /// A client that only keeps sessions loses nothing by waiting, and a whole fleet's dials would add to an overload.
    fn patience(self) -> Duration {
        match self.is_urgent() {
            true => self.patience,
            false => PATIENCE_MAX,
        }
    }

    pub(super) async fn run(self, probes_at_once: bool) -> Found {
        let found = self.find(probes_at_once).await;
        if let Some(current) = self.current {
            // A leader that has just woken up responds on all connections, in any order.
            // Near a deadline, most of the time is left for the resume.
            let last_chance = self.topology.pace.limit(4 * (PROBE_AFTER + 2 * found.took)) / 4;
            let _ = timeout(PATIENCE_MAX, current.breaker.wait_for_stall(last_chance)).await;
        }
        found
    }

    async fn find(self, probes_at_once: bool) -> Found {
        let (mut trials, mut dials) = (Trials::default(), 0);
        if probes_at_once {
            self.start_probes(&mut trials);
        }
        tokio::select! {
            biased;
            found = trials.first_success() => return found,
            () = self.wait_for_silence() => {}
        }
        let (began, mut round, mut pause) = (Instant::now(), self.patience() / 2, Duration::ZERO);
        loop {
            let asking = async {
                if !pause.is_zero() {
                    lenient_sleep(pause).await;
                }
                lenient_timeout(self.paced(round), self.wait_for_follower())
                    .await
                    .is_some()
            };
            let is_followed = tokio::select! {
                biased;
                found = trials.first_success() => return found,
                is_followed = asking => is_followed,
            };
            self.start_probes(&mut trials);
            pause = if is_followed {
                self.paced(round)
            } else {
                Duration::ZERO
            };
            let may_wait = if is_followed {
                // A load balancer may have a replica that forwards better.
                self.topology.had_direct_path() || began.elapsed() < self.paced(PATIENCE_MAX)
            } else {
                // Without haste, the connection's own timeout ends a silence. A fleet's dials would prolong an overload.
                !self.is_urgent() && !self.topology.pace.has_deadline()
            };
            let mut links = self.topology.links();
            if !may_wait && !links.is_empty() {
                self.topology.redial_others();
                links.sort_by_key(|link| !self.is_current(link));
                let link = links.swap_remove(dials % links.len());
                trials
                    .running
                    .push(self.dial(link).map(|found| found.ok_or(None)).boxed());
                dials += 1;
            }
            round = (2 * round).min(if self.topology.has_candidate() {
                PATIENCE
            } else {
                REDIAL_MAX
            });
        }
    }

    /// Returns when a replica says that it follows this leader. Its response can also name the next one.
    async fn wait_for_follower(self) {
        let ask = async |link: Link| {
            let mut client = v1::cluster_client::ClusterClient::new(link.transport);
            let reports = client.watch_topology(v1::WatchTopologyRequest {
                hurried: true,
                ..Default::default()
            });
            let report = reports.await.ok()?.into_inner().message().await.ok()??;
            let report = ReplicaReport::from_proto(report);
            self.topology.learn_leader(&report);
            report.leader.map(|leader| leader.node)
        };
        let leaders = FuturesUnordered::from_iter(self.topology.links().into_iter().map(ask));
        if !leaders.any(|leader| ready(leader == Some(self.leader))).await {
            pending().await
        }
    }

    fn start_probes(self, trials: &mut Trials<'a>) {
        for link in self.topology.links() {
            if !self.is_current(&link) && trials.probed.insert(link.id) {
                let probing = async move {
                    let began = Instant::now();
                    match self.carries_large_packets(&link).await {
                        true => Ok(Found {
                            link,
                            dialled: None,
                            took: began.elapsed(),
                        }),
                        false => Err(Some(link.id)),
                    }
                };
                trials.running.push(probing.boxed());
            }
        }
    }

    async fn dial(self, link: Link) -> Option<Found> {
        let (network, address, began) = (
            Arc::clone(self.network),
            Arc::clone(&link.address),
            Instant::now(),
        );
        let dialling = async {
            let connection = Connection::open(self.topology, network, address, Breaker::default());
            let connection = connection.await.ok()?;
            // The old connection may lead to a frozen leader, and so hide its successor.
            let works = self.topology.knows_less_than(&connection.first_report)
                || self.carries_large_packets(&connection.link).await;
            works.then_some(connection)
        };
        let connection = timeout(TIMEOUT, dialling).await.ok()??;
        Some(Found {
            link,
            dialled: Some(connection),
            took: began.elapsed(),
        })
    }

    pub(super) async fn carries_large_packets(self, link: &Link) -> bool {
        let request = v1::ProbePathRequest {
            padding: vec![0; PADDING_BYTES],
            replaces: self.current.map_or(0, |current| current.id_at_replica),
        };
        self.probe(link, request).await
    }

    async fn probe(self, link: &Link, request: v1::ProbePathRequest) -> bool {
        let mut client = v1::paths_client::PathsClient::new(link.transport.to_node(self.leader));
        Box::pin(client.probe(request)).await.is_ok()
    }

    fn is_current(self, link: &Link) -> bool {
        self.current.is_some_and(|current| current.id == link.id)
    }

    fn is_urgent(self) -> bool {
        self.topology.is_hurried() || self.topology.has_candidate()
    }

    fn paced(self, wait: Duration) -> Duration {
        self.topology.pace.limit(wait).max(PROBE_AFTER)
    }
}

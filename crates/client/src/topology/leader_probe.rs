//! Asks another replica for the leader while a response from the leader is late, or a session is urgent.
//!
//! The kernel closes the connections of a dead process one by one, which takes tens of milliseconds if there
//! are thousands. The probe finds the new leader before this client's connection closes. One probe serves all
//! requests of a client, over an existing connection.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_api::v1;
use quorate_host::entropy;
use tokio::time::{sleep, timeout};

use super::report::{Leader, ReplicaReport};
use super::state::{Route, Topology, wait_until_closed};
use crate::timers::TIMEOUT;

/// A response that takes longer is late. An election takes longer than this, so the probe starts during the
/// election. Where most responses are this slow, the cost is one more open stream.
pub(crate) const LATE_THRESHOLD: Duration = Duration::from_millis(3);
const PAUSE_AFTER_STREAM_END: Duration = Duration::from_millis(50);

impl Topology {
    pub(crate) async fn probe_if_late<T>(&self, response: impl Future<Output = T>) -> T {
        tokio::pin!(response);
        match timeout(LATE_THRESHOLD, &mut response).await {
            Ok(response) => response,
            Err(_) => {
                self.hurry();
                self.report_if_overdue(response).await
            }
        }
    }

    /// Starts a probe, or prolongs it by [`TIMEOUT`], because late responses come in groups.
    pub(crate) fn hurry(&self) {
        self.hurry_wanted.notify_one();
    }

    pub(crate) fn is_hurried(&self) -> bool {
        self.is_hurried.load(Ordering::Relaxed)
    }

    /// Probes after each call of [`Self::hurry`], until the topology is closed.
    pub(crate) async fn probe_leader(&self) {
        let mut views = self.watch_view();
        let probing = async {
            loop {
                self.hurry_wanted.notified().await;
                self.is_hurried.store(true, Ordering::Relaxed);
                let late = || self.hurry_wanted.notified();
                let idle = async { while timeout(TIMEOUT, late()).await.is_ok() {} };
                tokio::pin!(idle);
                let mut changes = self.watch_view();
                loop {
                    let Some(other) = self.random_non_leader() else {
                        tokio::select! {
                            biased;
                            () = &mut idle => break,
                            _ = changes.changed() => continue,
                        }
                    };
                    tokio::select! {
                        biased;
                        () = &mut idle => break,
                        () = self.collect_leader_hints(&other) => {
                            sleep(PAUSE_AFTER_STREAM_END).await;
                        }
                        // A leader cannot report its own death, so switch to another replica.
                        () = self.wait_until_leads(&other) => {}
                    }
                }
                self.is_hurried.store(false, Ordering::Relaxed);
            }
        };
        tokio::select! {
            biased;
            () = wait_until_closed(&mut views) => {}
            () = probing => {}
        }
    }

    fn random_non_leader(&self) -> Option<Route> {
        let view = self.views.borrow();
        let others: Vec<&Route> = view.routes.iter().filter(|route| !route.is_leader).collect();
        let other = others.get(entropy::random_index(others.len()))?;
        Some((*other).clone())
    }

    async fn wait_until_leads(&self, other: &Route) {
        let leads = |leader: &Option<Leader>| leader.as_ref().is_some_and(|leader| leader.node == other.node);
        if self.watch_leader().wait_for(leads).await.is_err() {
            // The topology is gone, and the probe is about to be dropped with it.
            std::future::pending().await
        }
    }

    /// Updates the cached leader from the reports of `other`, until its topology stream ends.
    async fn collect_leader_hints(&self, other: &Route) {
        let mut client = v1::cluster_client::ClusterClient::new(other.transport.clone());
        // `hurried` asks the replica to notify this stream of a new leader before ordinary streams.
        let request = v1::WatchTopologyRequest {
            hurried: true,
            ..Default::default()
        };
        // The error can be ignored: the task that maintains this connection sees it too.
        let Ok(reports) = client.watch_topology(request).await else {
            return;
        };
        let mut reports = reports.into_inner();
        while let Ok(Some(topology)) = reports.message().await {
            if let Some(leader) = ReplicaReport::from_proto(topology).leader {
                self.on_leader_hint(leader);
            }
        }
    }
}

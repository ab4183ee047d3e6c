//! Asks another replica who leads, while a response from the leader is late.
//!
//! The kernel closes the connections of a dead process one by one, which takes tens of milliseconds if there
//! are thousands. The probe finds the new leader before this client's connection closes. One probe serves all
//! requests of a client, over an existing connection.

use std::time::Duration;

use quorate_api::v1;
use quorate_host::entropy;
use tokio::time::{sleep, timeout};

use super::report::ReplicaReport;
use super::{Route, Topology, closed};

/// An answer that takes longer is late. An election takes longer, too, so its outcome is waited for in time. Where most answers take longer, that costs
/// one more open stream.
pub(crate) const LATE_AFTER: Duration = Duration::from_millis(3);
/// An inquiry goes on until no answer was late for this long: where one is, others will be.
const GOES_ON_FOR: Duration = Duration::from_secs(10);
/// A replica that ends an inquiry is not asked again at once.
const PAUSE: Duration = Duration::from_millis(50);

impl Topology {
    /// Waits for an answer, and inquires when it is late.
    pub(crate) async fn awaiting<T>(&self, answer: impl Future<Output = T>) -> T {
        tokio::pin!(answer);
        match timeout(LATE_AFTER, &mut answer).await {
            Ok(answer) => answer,
            Err(_) => {
                self.is_late();
                answer.await
            }
        }
    }

    /// An answer is late, maybe because the leader is gone.
    pub(crate) fn is_late(&self) {
        self.late.notify_one();
    }

    /// Inquires whenever an answer is late, until the topology is closed.
    pub(crate) async fn inquire(&self) {
        let mut views = self.views();
        let inquiring = async {
            loop {
                self.late.notified().await;
                let quiet = async { while timeout(GOES_ON_FOR, self.late.notified()).await.is_ok() {} };
                tokio::pin!(quiet);
                while let Some(other) = self.other_than_leader() {
                    tokio::select! {
                        biased;
                        () = self.listen(&other) => {
                            sleep(PAUSE).await;
                            break;
                        }
                        // Its own death it will not tell.
                        () = self.comes_to_lead(&other) => {}
                        () = &mut quiet => break,
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = closed(&mut views) => {}
            () = inquiring => {}
        }
    }

    /// A replica that answers and is not believed to lead.
    fn other_than_leader(&self) -> Option<Route> {
        let view = self.views.borrow();
        let others: Vec<&Route> = view.routes.iter().filter(|route| !route.leads).collect();
        let other = others.get(entropy::random_index(others.len()))?;
        Some((*other).clone())
    }

    /// Waits until `other` is believed to lead.
    async fn comes_to_lead(&self, other: &Route) {
        let leads =
            |leader: &Option<super::Leader>| leader.as_ref().is_some_and(|leader| leader.node == other.node);
        if self.leaders().wait_for(leads).await.is_err() {
            // The topology is gone, and whoever asks with it.
            std::future::pending().await
        }
    }

    /// Believes what `other` says of the leader until it says no more.
    async fn listen(&self, other: &Route) {
        let mut client = v1::cluster_client::ClusterClient::new(other.transport.clone());
        let request = v1::WatchTopologyRequest { hurried: true };
        // Why it ended does not matter: the link to the replica finds out.
        let Ok(said) = client.watch_topology(request).await else {
            return;
        };
        let mut said = said.into_inner();
        while let Ok(Some(topology)) = said.message().await {
            if let Some(leader) = ReplicaReport::read(topology).leader {
                self.hinted(leader);
            }
        }
    }
}

//! One client's connection to the replica in use. Clients never share a connection, because a replica expires
//! a client's leases early when the connection that renews them closes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::budget::MemoryBudget;
use crate::connection::{DisconnectSignal, Http2Connection};
use crate::metrics::Metrics;
use crate::replicas::ReplicaMonitor;
use crate::request_ids::RequestIdAllocator;
use crate::selector::Endpoint;

const REDIAL_DELAY: Duration = Duration::from_millis(50);

/// The state that all clients share for sending requests to the cluster.
pub(crate) struct Cluster {
    pub(crate) replicas: Arc<ReplicaMonitor>,
    pub(crate) request_ids: RequestIdAllocator,
    pub(crate) response_budget: MemoryBudget,
    pub(crate) metrics: Arc<Metrics>,
}

/// A connection to the replica that was in use when it was opened. It stays open while a clone exists.
#[derive(Clone)]
pub(crate) struct ReplicaConnection {
    pub(crate) http2: Arc<Http2Connection>,
    target: Arc<Endpoint>,
    replicas: Arc<ReplicaMonitor>,
}

impl ReplicaConnection {
    pub(crate) async fn wait_for_switch(&self) {
        self.replicas.wait_for_switch(&self.target).await;
    }

    pub(crate) async fn sleep_unless_switched(&self, duration: Duration) {
        let _ = tokio::time::timeout(duration, self.wait_for_switch()).await;
    }
}

pub(crate) struct Upstream {
    pub(crate) cluster: Arc<Cluster>,
    /// Makes the connection to the replica close or go silent when the client's own connection does.
    pub(crate) disconnect: DisconnectSignal,
    /// One call dials while it holds this lock, so that the client's other calls reuse that connection.
    current: Mutex<Option<ReplicaConnection>>,
}

impl Upstream {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            disconnect: DisconnectSignal::default(),
            current: Mutex::new(None),
        }
    }

    pub(crate) async fn connection(&self) -> ReplicaConnection {
        let replicas = &self.cluster.replicas;
        let mut slot = self.current.lock().await;
        loop {
            let target = replicas.target().await;
            let is_usable =
                |open: &&ReplicaConnection| Arc::ptr_eq(&open.target, &target) && !open.http2.is_closed();
            if let Some(connection) = slot.as_ref().filter(is_usable) {
                return connection.clone();
            }
            let dial = Box::pin(async {
                let (network, address) = (&*replicas.network, &target.address);
                let opened = Http2Connection::open(network, address, target.socket, &self.disconnect).await;
                if let Err(error) = &opened {
                    tracing::debug!(address = target.address, %error, "cannot connect a client to a replica");
                    sleep(REDIAL_DELAY).await;
                }
                opened.ok()
            });
            let opened = tokio::select! {
                opened = dial => opened,
                () = replicas.wait_for_switch(&target) => None,
            };
            *slot = opened.map(|http2| ReplicaConnection {
                http2: Arc::new(http2),
                target,
                replicas: Arc::clone(replicas),
            });
        }
    }
}

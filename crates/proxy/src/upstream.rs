//! One client's connection to the replica in use. Clients never share a connection, because a replica expires
//! a client's leases early when the connection that renews them closes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::budget::Budget;
use crate::connection::{Connection, Lifetime};
use crate::metrics::Metrics;
use crate::replicas::Replicas;
use crate::request_ids::WriteIds;
use crate::selector::Target;

const REDIAL_AFTER: Duration = Duration::from_millis(50);

/// The state that all clients share for sending requests to the cluster.
pub(crate) struct Cluster {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) write_ids: WriteIds,
    /// The memory budget for buffered responses.
    pub(crate) responses: Budget,
    pub(crate) metrics: Arc<Metrics>,
}

/// A connection and its replica. The connection stays open while a clone of this exists.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) connection: Arc<Connection>,
    target: Arc<Target>,
    replicas: Arc<Replicas>,
}

impl Link {
    /// Waits until the proxy uses another replica.
    pub(crate) async fn replaced(&self) {
        self.replicas.replaced(&self.target).await;
    }

    /// Waits before a retry. Returns early if the proxy switches to another replica.
    pub(crate) async fn pause(&self, duration: Duration) {
        let _ = tokio::time::timeout(duration, self.replaced()).await;
    }
}

pub(crate) struct Upstream {
    pub(crate) cluster: Arc<Cluster>,
    /// Makes the connection to the replica close or go silent when the client's own connection does.
    pub(crate) lifetime: Lifetime,
    /// One call dials while it holds this lock, so that the client's other calls reuse that connection.
    link: Mutex<Option<Link>>,
}

impl Upstream {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            lifetime: Lifetime::default(),
            link: Mutex::new(None),
        }
    }

    pub(crate) async fn link(&self) -> Link {
        let replicas = &self.cluster.replicas;
        let mut slot = self.link.lock().await;
        loop {
            let target = replicas.target().await;
            let is_usable = |link: &&Link| Arc::ptr_eq(&link.target, &target) && !link.connection.is_closed();
            if let Some(link) = slot.as_ref().filter(is_usable) {
                return link.clone();
            }
            let dial = Box::pin(async {
                let opened =
                    Connection::open(&*replicas.network, &target.address, target.socket, &self.lifetime)
                        .await;
                if let Err(error) = &opened {
                    tracing::debug!(address = target.address, %error, "cannot connect a client to a replica");
                    sleep(REDIAL_AFTER).await;
                }
                opened.ok()
            });
            let connection = tokio::select! {
                connection = dial => connection,
                () = replicas.replaced(&target) => None,
            };
            *slot = connection.map(|connection| Link {
                connection: Arc::new(connection),
                target,
                replicas: Arc::clone(replicas),
            });
        }
    }
}

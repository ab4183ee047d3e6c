//! One client's connection to the replica in use.
//!
//! Each client has its own, because a replica expires a client's leases early when the connection that renews
//! them closes. Only while that cannot be opened does the client share the probe connection.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::budget::MemoryBudget;
use crate::connection::{DisconnectSignal, Http2Connection};
use crate::dial::{DialState, Dialer};
use crate::metrics::Metrics;
use crate::replicas::ReplicaMonitor;
use crate::request_ids::RequestIdAllocator;
use crate::selector::Endpoint;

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
    pub(crate) target: Arc<Endpoint>,
    pub(crate) replicas: Arc<ReplicaMonitor>,
    dial: Dial,
}

impl ReplicaConnection {
    /// Waits until the client's calls must move to another connection, usually at another replica.
    pub(crate) async fn wait_for_switch(&self) {
        self.dial.abandoned.cancelled().await;
    }

    pub(crate) async fn sleep_unless_switched(&self, duration: Duration) {
        let _ = timeout(duration, self.wait_for_switch()).await;
    }

    /// If this is the probe connection, waits until the client has its own. Otherwise it never returns.
    pub(crate) async fn wait_for_own_connection(&self) {
        let is_open =
            |state: &DialState| matches!(state, DialState::Open(own) if !Arc::ptr_eq(own, &self.http2));
        if self.dial.state.clone().wait_for(is_open).await.is_err() {
            pending::<()>().await;
        }
    }
}

/// A handle of a [`Dialer`]. That runs in its own task, so that a cancelled call does not cancel the dial.
#[derive(Clone)]
struct Dial {
    target: Arc<Endpoint>,
    state: watch::Receiver<DialState>,
    abandoned: CancellationToken,
}

pub(crate) struct Upstream {
    pub(crate) cluster: Arc<Cluster>,
    /// Makes the connection to the replica close or go silent when the client's own connection does.
    pub(crate) disconnect: DisconnectSignal,
    /// If set, no connection is returned after a change of the cluster id.
    pub(crate) generation: Option<u64>,
    current: Mutex<Option<(Dial, DropGuard)>>,
}

impl Upstream {
    /// For a client, which must never reach a later cluster.
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            generation: Some(cluster.replicas.generation()),
            ..Self::for_proxy(cluster)
        }
    }

    /// For the proxy's own calls, which go to the cluster that is adopted when they start.
    pub(crate) fn for_proxy(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            disconnect: DisconnectSignal::default(),
            generation: None,
            current: Mutex::new(None),
        }
    }

    /// Cancel-safe.
    pub(crate) async fn connection(&self) -> ReplicaConnection {
        let replicas = &self.cluster.replicas;
        loop {
            if self.disconnect.is_triggered() {
                return pending().await;
            }
            let Some(mut dial) = self.usable_dial() else {
                let target = replicas.target().await;
                if self.generation.is_some_and(|own| own != target.generation) {
                    return pending().await;
                }
                if self.usable_dial().is_none() {
                    self.start_dial(target);
                }
                continue;
            };
            let http2 = match dial.state.borrow_and_update().clone() {
                DialState::Pending => None,
                DialState::Late => replicas.probe_connection(&dial.target),
                DialState::Open(http2) => Some(http2),
            };
            if let Some(http2) = http2 {
                return ReplicaConnection {
                    http2,
                    target: Arc::clone(&dial.target),
                    replicas: Arc::clone(replicas),
                    dial,
                };
            }
            // An error means that the dial was abandoned, or that the client has disconnected.
            let _ = dial.state.changed().await;
        }
    }

    fn current(&self) -> MutexGuard<'_, Option<(Dial, DropGuard)>> {
        self.current.lock()
    }

    fn usable_dial(&self) -> Option<Dial> {
        let dial = self.current().as_ref()?.0.clone();
        let is_closed = matches!(&*dial.state.borrow(), DialState::Open(http2) if http2.is_closed());
        let has_switched = self.cluster.replicas.has_switched_from(&dial.target);
        (!is_closed && !has_switched && !dial.abandoned.is_cancelled()).then_some(dial)
    }

    fn start_dial(&self, target: Arc<Endpoint>) {
        let dialer = Dialer {
            replicas: Arc::clone(&self.cluster.replicas),
            target: Arc::clone(&target),
            disconnect: self.disconnect.clone(),
            state: watch::Sender::new(DialState::Pending),
            is_for_client: self.generation.is_some(),
        };
        let abandoned = CancellationToken::new();
        let dial = Dial {
            target,
            state: dialer.state.subscribe(),
            abandoned: abandoned.clone(),
        };
        *self.current() = Some((dial, abandoned.clone().drop_guard()));
        tokio::spawn(async move {
            tokio::select! {
                biased;
                // This is no switch, which would detach the dead client's leases from its connection.
                () = dialer.disconnect.triggered() => return,
                () = abandoned.cancelled() => {}
                () = dialer.replicas.generation_ended(dialer.target.generation) => {}
                () = dialer.replicas.wait_for_switch(&dialer.target) => {}
                () = dialer.run() => {}
            }
            abandoned.cancel();
        });
    }
}

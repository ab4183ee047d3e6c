//! The state that all handles of one client share, and its background tasks.

use std::sync::{Arc, Mutex, PoisonError};

use quorate_host::Network;
use quorate_tls::ClientTls;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::call::Caller;
use crate::login::Authentication;
use crate::request_ids::RequestIds;
use crate::token_renewal::keep_token_fresh;
use crate::topology::{Topology, maintain_connections, wait_until_closed};

#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) topology: Arc<Topology>,
    pub(crate) created_at: Instant,
    pub(crate) caller: Caller,
    pub(crate) request_ids: RequestIds,
    /// `None` once the client was closed.
    tasks: Mutex<Option<JoinSet<()>>>,
}

impl Core {
    /// Starts connecting to the cluster. Must be called inside a tokio runtime.
    pub(crate) fn start(
        seeds: Vec<String>,
        network: Arc<dyn Network>,
        authentication: Authentication,
    ) -> Arc<Self> {
        let topology = Arc::new(Topology::new(seeds, authentication));
        let caller = Caller {
            topology: Arc::clone(&topology),
        };
        let core = Arc::new(Self {
            topology: Arc::clone(&topology),
            created_at: Instant::now(),
            request_ids: RequestIds::new(caller.clone()),
            caller,
            tasks: Mutex::new(Some(JoinSet::new())),
        });
        core.spawn(maintain_connections(Arc::clone(&topology), network));
        core.spawn(async move {
            tokio::join!(biased; topology.probe_leader(), keep_token_fresh(&topology));
        });
        core
    }

    /// Reloads the TLS files when they change, until the client is closed.
    pub(crate) fn spawn_tls_reload(&self, tls: ClientTls) {
        let mut views = self.topology.watch_view();
        self.spawn(async move {
            tokio::select! {
                () = wait_until_closed(&mut views) => {}
                () = tls.reload_forever() => {}
            }
        });
    }

    /// Spawns `task`, which must end soon after the client is closed. Does nothing once the client is closed.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(tasks) = tasks.as_mut() {
            while tasks.try_join_next().is_some() {}
            tasks.spawn(task);
        }
    }

    /// Stops and joins all tasks. Calls in flight fail as unavailable.
    pub(crate) async fn close(&self) {
        self.topology.close();
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(mut tasks) = tasks {
            while tasks.join_next().await.is_some() {}
        }
    }
}

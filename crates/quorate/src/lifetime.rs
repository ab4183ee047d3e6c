//! The task that owns a running replica and its threads. It stops all of it, also if the program drops its handle.

use quorate_replica::MemberConfig;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::command::caller;
use crate::error::StartError;
use crate::leader_guard::LeaderContext;
use crate::quiet_log;
use crate::startup::{RunningReplica, StartOptions};
use crate::threads::Threads;

pub(crate) struct Instance {
    pub(crate) context: Arc<LeaderContext>,
    pub(crate) handle: caller::Handle,
    pub(crate) own_config: MemberConfig,
    pub(crate) http_address: Option<String>,
    /// Where Raft runs.
    pub(crate) runtime: Handle,
    /// A message asks for a graceful stop. Dropping the sender stops the replica at once.
    stop: oneshot::Sender<()>,
    owner: JoinHandle<()>,
}

impl Instance {
    pub(crate) async fn start(mut options: StartOptions) -> Result<Self, StartError> {
        let program = Handle::current();
        if !options.own_threads.unwrap_or(true) {
            return Ok(Self::own(options.start(program).await?, Vec::new()));
        }
        let log = if options.logs_raft {
            None
        } else {
            quiet_log::without_raft()
        };
        let mut threads = vec![Threads::for_consensus(log.clone())];
        if options.server.runtime.is_none() {
            threads.push(Threads::for_clients(log));
            options.server.runtime = Some(threads[1].handle());
        }
        match threads[0].handle().spawn(options.start(program)).await {
            Ok(running) => Ok(Self::own(running?, threads)),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }

    fn own(running: RunningReplica, threads: Vec<Threads>) -> Self {
        let runtime = threads.first().map_or_else(Handle::current, Threads::handle);
        let (stop, stopped) = oneshot::channel();
        Self {
            context: running.context.clone(),
            handle: caller::Handle::new(running.context.store.clone(), running.forwarder.clone()),
            own_config: running.own_config.clone(),
            http_address: running.http_address.clone(),
            stop,
            owner: runtime.spawn(async move {
                stop_replica(running, stopped.await.is_ok()).await;
                drop(threads);
            }),
            runtime,
        }
    }

    pub(crate) async fn shutdown(self) {
        // Both fail only if the replica's runtime has ended, and the replica with it.
        let _ = self.stop.send(());
        let _ = self.owner.await;
    }
}

async fn stop_replica(mut running: RunningReplica, is_graceful: bool) {
    let name = &running.own_config.name;
    if is_graceful {
        tracing::info!(%name, "replica stopping");
        running.replica.prepare_stop().await;
        running.server.drain().await;
        running.server.close().await;
    } else {
        // After a fault, the program is meant to exit at once.
        if running.replica.fault().borrow().is_none() {
            tracing::warn!(%name, "the Coordinator was dropped; stopping the replica without a leadership transfer");
        }
        drop(running.server);
    }
    running.replica.stop().await;
    running.tasks.shutdown().await;
    tracing::info!(%name, "replica stopped");
}

//! A replica's two Tokio runtimes: one for consensus, and one for clients. The store has its own threads.
//!
//! On a shared runtime, heartbeats would queue behind the clients that reconnect after a leader change. With
//! a hundred thousand clients, that causes another election, and they all reconnect again.
//!
//! Consensus has one worker, so that a hand-over between its tasks wakes no thread. It is still a
//! multi-thread runtime, because only that can move its tasks to another thread during long work.

use tokio::runtime::{Builder, Runtime};

use crate::exit::Failure;

/// The fewest threads for clients, so that one long task cannot block them all, even on a single core.
const CLIENT_THREADS_MIN: usize = 2;
const CLIENT_THREADS_MAX: usize = 8;

pub(super) struct Runtimes {
    pub(super) consensus: Runtime,
    pub(super) clients: Runtime,
}

impl Runtimes {
    pub(super) fn start() -> Result<Self, Failure> {
        let started = |runtime: std::io::Result<Runtime>| {
            runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))
        };
        let cores = std::thread::available_parallelism().map_or(CLIENT_THREADS_MIN, usize::from);
        let mut clients = builder("clients", cores.clamp(CLIENT_THREADS_MIN, CLIENT_THREADS_MAX));
        clients.on_thread_start(lower_priority);
        Ok(Self {
            consensus: started(builder("consensus", 1).build())?,
            clients: started(clients.build())?,
        })
    }
}

fn builder(name: &str, workers: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers).thread_name(name).enable_all();
    builder
}

fn lower_priority() {
    if let Err(error) = quorate_host::lower_thread_priority() {
        tracing::debug!(%error, "cannot lower the priority of the client threads");
    }
}

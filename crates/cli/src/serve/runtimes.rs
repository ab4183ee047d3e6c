//! A replica's two Tokio runtimes: one for consensus, and one for clients. The store has its own threads.
//!
//! On a shared runtime, heartbeats would queue behind the clients that reconnect after a leader change. With
//! a hundred thousand clients, that causes another election, and they all reconnect again.

use tokio::runtime::{Builder, Runtime};

use crate::exit::Failure;

/// The fewest threads of each runtime, so that one long task cannot block it, even on a single core.
const THREADS_MIN: usize = 2;
const THREADS_MAX: usize = 8;

pub(super) struct Runtimes {
    pub(super) consensus: Runtime,
    pub(super) clients: Runtime,
}

impl Runtimes {
    pub(super) fn start() -> Result<Self, Failure> {
        let started = |runtime: std::io::Result<Runtime>| {
            runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))
        };
        let mut clients = builder("clients");
        clients.on_thread_start(lower_priority);
        Ok(Self {
            consensus: started(builder("consensus").build())?,
            clients: started(clients.build())?,
        })
    }
}

fn builder(thread_name: &str) -> Builder {
    let cores = std::thread::available_parallelism().map_or(THREADS_MIN, usize::from);
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(cores.clamp(THREADS_MIN, THREADS_MAX))
        .thread_name(thread_name)
        .enable_all();
    builder
}

fn lower_priority() {
    if let Err(error) = quorate_host::lower_thread_priority() {
        tracing::debug!(%error, "cannot lower the priority of the client threads");
    }
}

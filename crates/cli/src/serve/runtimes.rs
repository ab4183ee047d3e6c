//! The threads of a served replica: some for consensus, others for clients.
//!
//! Promises: consensus does not wait for clients, however many come at once. On shared threads it did: heartbeats stood behind a hundred thousand
//! sessions that came back after a change of leader, so there was another one, and they came again. Left out on purpose: the storage's
//! threads, which are its own.

use tokio::runtime::{Builder, Runtime};

use crate::exit::Failure;

/// Threads of each kind: neither consensus nor clients must wait for one long task, even on one core.
const THREADS_MIN: usize = 2;
const THREADS_MAX: usize = 8;

/// Separate runtimes, so that a burst of clients cannot delay heartbeats.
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
        clients.on_thread_start(give_way);
        Ok(Self {
            consensus: started(builder("consensus").build())?,
            clients: started(clients.build())?,
        })
    }
}

fn builder(threads: &str) -> Builder {
    let cores = std::thread::available_parallelism().map_or(THREADS_MIN, usize::from);
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(cores.clamp(THREADS_MIN, THREADS_MAX))
        .thread_name(threads)
        .enable_all();
    builder
}

fn give_way() {
    if let Err(error) = quorate_host::give_way() {
        tracing::debug!(%error, "cannot lower the priority of the client threads");
    }
}

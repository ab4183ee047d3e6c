//! Starts the replica, and runs it until a signal or a fault.

use quorate::{Builder, StartError, chain};
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::notify;
use super::runtimes::Runtimes;
use crate::exit::Failure;

/// Runs until told to stop.
pub(crate) fn run(builder: Builder) -> Result<(), Failure> {
    let Runtimes { consensus, clients } = Runtimes::start()?;
    consensus.block_on(serve(builder, clients.handle()))
}

async fn serve(builder: Builder, clients: &Handle) -> Result<(), Failure> {
    // Before anything is opened: a stop that comes during the start is not lost.
    let mut signals = Signals::new()?;
    let coordinator = tokio::select! {
        started = builder.clients_on(clients.clone()).start() => started.map_err(|error| failure(&error))?,
        name = signals.next() => {
            tracing::info!(signal = name, "stopped during startup");
            return Ok(());
        }
    };
    let mut is_ready = false;
    loop {
        tokio::select! {
            name = signals.next() => {
                tracing::info!(signal = name, "shutting down gracefully; a second signal exits immediately");
                break;
            }
            fault = coordinator.fault() => {
                // At once: whatever this process still holds, its peers wait for its end.
                return Err(Failure::Fault(chain(&*fault)));
            }
            ready = coordinator.ready(), if !is_ready => {
                // A fault is told by its own branch.
                if ready.is_ok() {
                    tracing::info!("ready: this replica is a member, has caught up, and knows the leader");
                    notify::ready();
                }
                is_ready = true;
            }
        }
    }
    // This process ends right after that, and the kernel takes its memory back in one piece. To free the state row by row takes a core for a
    // tenth of a second, just when another replica takes over.
    std::mem::forget(coordinator.replica().clone());
    tokio::select! {
        () = coordinator.shutdown() => Ok(()),
        name = signals.next() => Err(Failure::Failed(format!("shutdown interrupted by a second signal ({name})"))),
    }
}

pub(crate) fn failure(error: &StartError) -> Failure {
    let line = chain(error);
    match error {
        StartError::NoName
        | StartError::Name(_)
        | StartError::Config(_)
        | StartError::PortZero { .. }
        | StartError::Tls(_)
        | StartError::Leases(_)
        | StartError::NoStore => Failure::Usage(line),
        StartError::Listen { .. } | StartError::Store(_) => Failure::Failed(line),
    }
}

/// The signals that ask a process to end.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| Failure::Failed(format!("cannot install signal handlers: {error}")))
        };
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

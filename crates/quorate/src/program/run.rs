//! Starts the replica, and runs it until a signal or a fatal error, such as a disk failure.

use std::time::Duration;

use quorate_process::exit::Failure;
use quorate_process::notify;
use quorate_process::signals::Signals;
use quorate_types::format_error_chain;

use crate::coordinator::Builder;
use crate::error::StartError;
use crate::lockout::{NO_LOGIN, UNSTATED_PERMISSIONS};

/// The process exits this long after a signal, plus the drain timeout, even if the replica's thread is blocked.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn run(builder: Builder) -> Result<(), Failure> {
    // Handle signals before anything is opened, so that a signal during startup is not lost.
    let mut signals = Signals::interrupt_and_terminate()?;
    let has_etcd_flags = builder.0.etcd_membership;
    let shutdown_timeout = builder.0.server.drain_timeout.saturating_add(SHUTDOWN_TIMEOUT);
    let coordinator = tokio::select! {
        started = builder.start() => started.map_err(|error| to_failure(&error))?,
        name = signals.next() => {
            tracing::info!(signal = name, "stopped during startup");
            return Ok(());
        }
    };
    let replica = coordinator.store().replica;
    let mut is_ready = false;
    loop {
        tokio::select! {
            name = signals.next() => {
                tracing::info!(signal = name, "shutting down gracefully; a second signal exits immediately");
                break;
            }
            fault = coordinator.fault() => {
                // Exit at once, because the peers take over only when this process is gone.
                let line = format_error_chain(&*fault);
                let is_lockout = line == NO_LOGIN || line == UNSTATED_PERMISSIONS;
                return Err(if is_lockout { Failure::Usage(line) } else { Failure::Fault(line) });
            }
            // A learner reports readiness too: its systemd start must finish before it can be promoted.
            ready = replica.started(), if !is_ready => {
                // An error here means a fault, which the `coordinator.fault()` branch reports.
                if ready.is_ok() {
                    tracing::info!("ready: this replica is a member, has caught up, and knows the leader");
                    if has_etcd_flags {
                        // Test harnesses wait for this line of etcd.
                        tracing::info!("ready to serve client requests");
                    }
                    notify::send_ready_to_systemd();
                }
                is_ready = true;
            }
        }
    }
    // Leak the state: the process is about to exit, and the kernel frees its memory at once. Dropping each
    // record would occupy a core for 0.1 s, just when another replica takes over.
    std::mem::forget(replica);
    tokio::select! {
        stopped = tokio::time::timeout(shutdown_timeout, coordinator.shutdown()) => stopped.map_err(|_| {
            Failure::Fault(format!("the replica did not stop within {shutdown_timeout:?}; check its disk"))
        }),
        name = signals.next() => Err(Failure::Failed(format!("shutdown interrupted by a second signal ({name})"))),
    }
}

/// The message and the exit code for a replica that did not start.
pub fn to_failure(error: &StartError) -> Failure {
    let line = format_error_chain(error);
    match error {
        StartError::NoName
        | StartError::Name(_)
        | StartError::Config(_)
        | StartError::PortZero { .. }
        | StartError::Tls(_)
        | StartError::Leases(_)
        | StartError::NoStore => Failure::Usage(line),
        StartError::Listen { .. } if error.is_refusal() => Failure::Usage(error.to_string()),
        StartError::Store(error) if error.is_damage() => {
            Failure::Fault(format!("{line}; {}", error.damage_advice()))
        }
        StartError::Listen { .. } | StartError::Store(_) => Failure::Failed(line),
    }
}

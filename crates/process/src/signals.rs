//! Handles the termination signals, so that a command can shut down cleanly.

use std::future::poll_fn;
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Failure;
use crate::inherited::is_hangup_ignored;

const SIGINT: (SignalKind, &str) = (SignalKind::interrupt(), "SIGINT");
const SIGTERM: (SignalKind, &str) = (SignalKind::terminate(), "SIGTERM");
const SIGHUP: (SignalKind, &str) = (SignalKind::hangup(), "SIGHUP");
const SIGQUIT: (SignalKind, &str) = (SignalKind::quit(), "SIGQUIT");

/// Installed signal handlers. These signals no longer terminate the process.
#[derive(Debug)]
pub struct Signals(Vec<(Signal, &'static str)>);

impl Signals {
    /// Handles SIGINT, SIGTERM, SIGQUIT and, unless it is ignored as under `nohup`, SIGHUP.
    pub fn new() -> Result<Self, Failure> {
        if is_hangup_ignored() {
            Self::install(&[SIGINT, SIGTERM, SIGQUIT])
        } else {
            Self::install(&[SIGINT, SIGTERM, SIGQUIT, SIGHUP])
        }
    }

    /// For a replica, where SIGHUP and SIGQUIT keep their default action.
    pub fn interrupt_and_terminate() -> Result<Self, Failure> {
        Self::install(&[SIGINT, SIGTERM])
    }

    fn install(kinds: &[(SignalKind, &'static str)]) -> Result<Self, Failure> {
        let handlers = kinds.iter().map(|&(kind, name)| Ok((signal(kind)?, name)));
        let handlers: std::io::Result<_> = handlers.collect();
        handlers
            .map(Self)
            .map_err(|error| Failure::Failed(format!("cannot install signal handlers: {error}")))
    }

    /// Waits for the next signal, and returns its name. Cancel-safe.
    pub async fn next(&mut self) -> &'static str {
        poll_fn(|context| {
            let mut handlers = self.0.iter_mut();
            let received =
                handlers.find_map(|(handler, name)| handler.poll_recv(context).is_ready().then_some(*name));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

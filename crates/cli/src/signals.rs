//! The signals that end the command.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Failure;

/// SIGINT, SIGTERM, SIGHUP and SIGQUIT.
#[derive(Debug)]
pub(crate) struct Signals {
    all: [Signal; 4],
}

impl Signals {
    /// Installs the handlers. From then on, these signals no longer terminate the process.
    pub(crate) fn new() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| Failure::Failed(format!("cannot install signal handlers: {error}")))
        };
        let [interrupt, terminate] = [SignalKind::interrupt(), SignalKind::terminate()];
        let [hangup, quit] = [SignalKind::hangup(), SignalKind::quit()];
        Ok(Self {
            all: [
                listen(interrupt)?,
                listen(terminate)?,
                listen(hangup)?,
                listen(quit)?,
            ],
        })
    }

    /// Waits for the next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) {
        let [one, two, three, four] = &mut self.all;
        tokio::select! {
            _ = one.recv() => {}
            _ = two.recv() => {}
            _ = three.recv() => {}
            _ = four.recv() => {}
        }
    }
}

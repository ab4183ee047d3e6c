//! Counts the topology streams that each client process has open at this replica.
//!
//! A client keeps such a stream to every replica that it reaches. The kernel closes it when the process ends, but not
//! when the process is paused or gives up on a slow call.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_host::Connection;
use tokio::sync::watch;
use tokio::time::Instant;

/// An older close is no evidence: a load balancer may have sent the next connection to another replica.
pub(super) const EVIDENCE_AGE_MAX: Duration = Duration::from_secs(5);
/// These low bits of a process id may differ between the workers of one process.
const WORKER_BITS: u32 = 16;

#[derive(Default)]
pub(super) struct Processes {
    by_id: BTreeMap<u64, watch::Sender<Process>>,
    pruned_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Process {
    open_streams: usize,
    /// Set while the process has no stream.
    pub(super) closed: Option<Close>,
}

/// The end of a process's stream.
#[derive(Clone)]
pub(super) struct Close {
    pub(super) at: Instant,
    pub(super) stream_age: Duration,
    pub(super) connection: Connection,
}

/// Counts as an open stream of a client process until it is dropped.
pub(crate) struct ProcessStream {
    process: watch::Sender<Process>,
    opened_at: Instant,
    connection: Connection,
}

impl Processes {
    pub(super) fn on_stream_opened(&mut self, id: u64, connection: Connection) -> ProcessStream {
        if self.pruned_at.is_none_or(|at| at.elapsed() >= EVIDENCE_AGE_MAX) {
            self.by_id
                .retain(|_, process| !process.is_closed() || process.borrow().is_recent());
            self.pruned_at = Some(Instant::now());
        }
        let process = self.by_id.entry(id >> WORKER_BITS).or_default().clone();
        process.send_if_modified(|process| {
            process.open_streams += 1;
            process.closed.take().is_some()
        });
        ProcessStream {
            process,
            opened_at: Instant::now(),
            connection,
        }
    }

    /// `None` if the process has had no stream here lately.
    pub(super) fn watch(&self, id: u64) -> Option<watch::Receiver<Process>> {
        let process = self.by_id.get(&(id >> WORKER_BITS))?;
        let is_recent = process.borrow().is_recent();
        is_recent.then(|| process.subscribe())
    }
}

impl Process {
    fn is_recent(&self) -> bool {
        let close = self.closed.as_ref();
        close.is_none_or(|close| close.at.elapsed() < EVIDENCE_AGE_MAX)
    }
}

impl Drop for ProcessStream {
    fn drop(&mut self) {
        self.process.send_if_modified(|process| {
            process.open_streams -= 1;
            let close = Close {
                at: Instant::now(),
                stream_age: self.opened_at.elapsed(),
                connection: self.connection.clone(),
            };
            process.closed = (process.open_streams == 0).then_some(close);
            process.closed.is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::ServedConnection;

    use super::*;

    const ID: u64 = 7 << WORKER_BITS;

    #[tokio::test(start_paused = true)]
    async fn a_process_counts_as_closed_only_shortly_after_the_end_of_its_last_stream() {
        let (mut all, served) = (Processes::default(), ServedConnection::new(None));
        let is_closed = |all: &Processes| all.watch(ID + 1).map(|process| process.borrow().closed.is_some());
        let [first, second] = [ID; 2].map(|id| all.on_stream_opened(id, served.connection()));
        drop(first);
        assert_eq!(is_closed(&all), Some(false));
        drop(second);
        assert_eq!(is_closed(&all), Some(true));
        let third = all.on_stream_opened(ID, served.connection());
        assert_eq!(is_closed(&all), Some(false), "it has returned");
        drop(third);
        tokio::time::advance(EVIDENCE_AGE_MAX).await;
        assert_eq!(is_closed(&all), None);
        let _other = all.on_stream_opened(0, served.connection());
        assert_eq!(all.by_id.len(), 1);
    }
}

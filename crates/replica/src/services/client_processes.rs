//! Knows which client processes have recently closed their last topology stream to this replica.
//!
//! A client keeps such a stream to every replica that it reaches. The kernel closes it when the process ends, but not
//! when it is paused. So a new leader has its own evidence of which missing workers are gone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_host::{Connection, EndReason};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

/// An older close is no evidence: a load balancer may have sent the next connection to another replica.
const EVIDENCE_AGE_MAX: Duration = Duration::from_secs(5);
/// A client closes a younger stream whenever it has tried a path.
const STREAM_AGE_MIN: Duration = Duration::from_millis(500);
/// Further closes are not recorded, so their sessions keep their TTL.
const CLOSES_MAX: usize = 65_536;
/// These low bits of a process id may differ between the workers of one process.
const WORKER_BITS: u32 = 16;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClientProcesses(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    open_streams: BTreeMap<u64, usize>,
    closes: BTreeMap<u64, (Instant, Connection)>,
    pruned_at: Option<Instant>,
}

/// Counts as an open stream of a client process until it is dropped.
#[derive(Debug)]
pub struct ProcessStream {
    processes: ClientProcesses,
    process: u64,
    opened_at: Instant,
    connection: Connection,
}

impl ClientProcesses {
    pub(crate) fn on_stream_opened(&self, id: u64, connection: Connection) -> ProcessStream {
        let (process, mut state) = (id >> WORKER_BITS, self.lock());
        *state.open_streams.entry(process).or_default() += 1;
        state.closes.remove(&process);
        ProcessStream {
            processes: self.clone(),
            process,
            opened_at: Instant::now(),
            connection,
        }
    }

    pub(super) fn is_gone(&self, id: u64) -> bool {
        let close = self.lock().closes.get(&(id >> WORKER_BITS)).cloned();
        close.is_some_and(|(closed_at, connection)| {
            // An HTTP/2 proxy closes only the stream.
            let ended = unconstrained(connection.wait_for_end()).now_or_never();
            closed_at.elapsed() < EVIDENCE_AGE_MAX && ended.is_none_or(|how| how == EndReason::ClosedByClient)
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ProcessStream {
    fn drop(&mut self) {
        let mut state = self.processes.lock();
        if let Some(open @ 2..) = state.open_streams.get_mut(&self.process) {
            *open -= 1;
            return;
        }
        state.open_streams.remove(&self.process);
        if state.pruned_at.is_none_or(|at| at.elapsed() >= EVIDENCE_AGE_MAX) {
            state.closes.retain(|_, (at, _)| at.elapsed() < EVIDENCE_AGE_MAX);
            state.pruned_at = Some(Instant::now());
        }
        if state.closes.len() < CLOSES_MAX && self.opened_at.elapsed() >= STREAM_AGE_MIN {
            state
                .closes
                .insert(self.process, (Instant::now(), self.connection.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::ServedConnection;

    use super::*;

    const ID: u64 = 7 << WORKER_BITS;

    #[tokio::test(start_paused = true)]
    async fn a_process_is_gone_only_shortly_after_it_has_closed_its_last_stream() {
        let (processes, served) = (ClientProcesses::default(), ServedConnection::new(None));
        let open = async || {
            let stream = processes.on_stream_opened(ID, served.connection());
            tokio::time::advance(STREAM_AGE_MIN).await;
            stream
        };
        drop(processes.on_stream_opened(ID, served.connection()));
        assert!(!processes.is_gone(ID), "it has only tried a path");
        let (first, second) = (open().await, open().await);
        drop(first);
        assert!(!processes.is_gone(ID));
        drop(second);
        assert!(processes.is_gone(ID + 1), "a worker of that process");
        let third = open().await;
        assert!(!processes.is_gone(ID), "it has returned");
        drop(third);
        tokio::time::advance(EVIDENCE_AGE_MAX).await;
        assert!(!processes.is_gone(ID));
        drop(open().await);
        served.report_end(EndReason::TimedOut);
        assert!(!processes.is_gone(ID), "this replica closed it");
    }
}

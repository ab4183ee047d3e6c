//! An open-loop load generator: one write is due each period, whether or not earlier ones have completed.
//!
//! Due times are computed from the start, so a late write does not shift later ones. The timer has its own
//! thread, because a runtime that is busy with responses would fire it late. Late writes are visible in the
//! records. The client runs at normal priority on purpose: waiting for the processor is part of what a real
//! client sees.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};

use crate::clock::now_ns;
use crate::error::BenchError;
use crate::record::{WriteOutcome, WriteRecord, WriteRecords};

/// How many due writes (ticks) may be queued while the runtime stalls, about four seconds' worth. Further
/// writes are counted as skipped.
const QUEUED_TICKS_MAX: usize = 4_096;

/// The system that executes the generated writes.
pub trait WriteTarget: Send + Sync + 'static {
    /// Executes write number `sequence`. Returns the system's result, such as an id, or the reason for a
    /// permanent failure.
    fn write(&self, sequence: u64) -> BoxFuture<'static, Result<u64, String>>;
}

#[derive(Debug, Clone, Copy)]
struct Schedule {
    start_ns: u64,
    period_ns: u64,
}

impl Schedule {
    fn due_ns(self, sequence: u64) -> u64 {
        self.start_ns + sequence * self.period_ns
    }
}

struct Tick {
    sequence: u64,
    due_ns: u64,
}

/// A running open-loop load generator.
pub struct OpenLoop {
    timer: Timer,
    dispatcher: tokio::task::JoinHandle<()>,
    records: Arc<Mutex<WriteRecords>>,
    changed: watch::Receiver<u64>,
}

/// The timer thread, which stops when this is dropped.
struct Timer {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<u64>>,
}

impl OpenLoop {
    /// Starts the loop. The first write is due immediately.
    pub fn start(target: Arc<dyn WriteTarget>, period: Duration) -> Result<Self, BenchError> {
        let (ticks, due) = mpsc::channel(QUEUED_TICKS_MAX);
        let timer = Timer::start(period, ticks)?;
        let records = Arc::new(Mutex::new(WriteRecords::default()));
        let (changes, changed) = watch::channel(0);
        let dispatcher = tokio::spawn(dispatch(target, due, Arc::clone(&records), changes));
        Ok(Self {
            timer,
            dispatcher,
            records,
            changed,
        })
    }

    /// Waits until `find` returns a value for the records of the completed writes.
    pub async fn wait_for<T>(&self, mut find: impl FnMut(&WriteRecords) -> Option<T>) -> Option<T> {
        let mut changed = self.changed.clone();
        loop {
            changed.borrow_and_update();
            if let Some(found) = find(&self.lock()) {
                return Some(found);
            }
            changed.changed().await.ok()?;
        }
    }

    /// A copy of the records of the writes completed so far.
    #[must_use]
    pub fn snapshot(&self) -> WriteRecords {
        self.lock().clone()
    }

    /// Stops sending, waits for the writes in flight, and returns all records.
    pub async fn finish(mut self) -> Result<WriteRecords, BenchError> {
        let skipped = self.timer.join().await?;
        (&mut self.dispatcher).await?;
        let mut records = std::mem::take(&mut *self.lock());
        records.add_skipped(skipped);
        Ok(records)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, WriteRecords> {
        self.records.lock()
    }
}

impl Drop for OpenLoop {
    fn drop(&mut self) {
        // After `finish`, the dispatcher has already ended. Otherwise this abandons the writes in flight.
        self.dispatcher.abort();
    }
}

impl Timer {
    fn start(period: Duration, ticks: mpsc::Sender<Tick>) -> Result<Self, BenchError> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let period_ns = crate::clock::to_ns(period);
        let thread = std::thread::Builder::new()
            .name("bench-timer".to_owned())
            .spawn(move || {
                run_timer(
                    Schedule {
                        start_ns: now_ns(),
                        period_ns,
                    },
                    &stopped,
                    &ticks,
                )
            })
            .map_err(|source| BenchError::io("start the timer's thread", source))?;
        Ok(Self {
            stop,
            thread: Some(thread),
        })
    }

    /// Stops the thread, and returns the number of writes that were skipped because the queue was full.
    async fn join(&mut self) -> Result<u64, BenchError> {
        self.stop.store(true, Ordering::Relaxed);
        let Some(thread) = self.thread.take() else {
            return Ok(0);
        };
        let joined = spawn_blocking(move || thread.join()).await;
        match joined {
            Ok(Ok(skipped)) => Ok(skipped),
            _ => Err(BenchError::Internal("the timer's thread panicked".to_owned())),
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Sends a tick for each due write until `stop` is set. Returns the number skipped because the queue was
/// full.
fn run_timer(schedule: Schedule, stop: &AtomicBool, ticks: &mpsc::Sender<Tick>) -> u64 {
    let mut skipped = 0;
    for sequence in 0.. {
        let due_ns = schedule.due_ns(sequence);
        let now_ns = now_ns();
        if due_ns > now_ns {
            std::thread::sleep(Duration::from_nanos(due_ns - now_ns));
        }
        if stop.load(Ordering::Relaxed) {
            break;
        }
        match ticks.try_send(Tick { sequence, due_ns }) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => skipped += 1,
            Err(TrySendError::Closed(_)) => break,
        }
    }
    skipped
}

/// Spawns a task for each due write, and records its result.
async fn dispatch(
    target: Arc<dyn WriteTarget>,
    mut due: mpsc::Receiver<Tick>,
    records: Arc<Mutex<WriteRecords>>,
    changes: watch::Sender<u64>,
) {
    let mut writes = JoinSet::new();
    let record = |write: WriteRecord| {
        records.lock().add(write);
        changes.send_modify(|ended| *ended += 1);
    };
    loop {
        tokio::select! {
            biased;
            Some(ended) = writes.join_next() => if let Ok(write) = ended { record(write) },
            tick = due.recv() => match tick {
                Some(tick) => drop(writes.spawn(execute(Arc::clone(&target), tick))),
                None => break,
            },
        }
    }
    while let Some(ended) = writes.join_next().await {
        if let Ok(write) = ended {
            record(write);
        }
    }
}

async fn execute(target: Arc<dyn WriteTarget>, tick: Tick) -> WriteRecord {
    let sent_ns = now_ns();
    let result = target.write(tick.sequence).await;
    let at_ns = now_ns();
    let outcome = match result {
        Ok(returned) => WriteOutcome::Acked { at_ns, returned },
        Err(why) => WriteOutcome::Failed { why },
    };
    WriteRecord {
        sequence: tick.sequence,
        due_ns: tick.due_ns,
        sent_ns,
        outcome,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// Yields once and then returns the write's sequence number. Every seventh write fails.
    struct FlakyTarget;

    impl WriteTarget for FlakyTarget {
        fn write(&self, sequence: u64) -> BoxFuture<'static, Result<u64, String>> {
            async move {
                tokio::task::yield_now().await;
                if sequence % 7 == 3 {
                    Err("planned failure".to_owned())
                } else {
                    Ok(sequence)
                }
            }
            .boxed()
        }
    }

    #[tokio::test]
    async fn every_write_that_was_due_is_in_the_records() {
        let load = OpenLoop::start(Arc::new(FlakyTarget), Duration::from_micros(100)).expect("a thread");
        let ended = load
            .wait_for(|records| (records.writes().len() >= 50).then_some(()))
            .await;
        assert_eq!(ended, Some(()));
        let records = load.finish().await.expect("all joined");
        let mut sequences: Vec<u64> = records.writes().iter().map(|write| write.sequence).collect();
        sequences.sort_unstable();
        assert!(
            sequences
                .iter()
                .enumerate()
                .all(|(index, sequence)| index as u64 == *sequence)
        );
        assert!(
            records
                .acked()
                .all(|(sequence, returned)| sequence == returned && sequence % 7 != 3)
        );
        assert!(
            records
                .failed()
                .all(|(sequence, why)| sequence % 7 == 3 && why == "planned failure")
        );
        assert!(records.writes().iter().all(|write| write.sent_ns >= write.due_ns));
        assert!(
            records
                .writes()
                .iter()
                .all(|write| write.acked_ns().is_none_or(|at_ns| at_ns >= write.sent_ns))
        );
    }

    #[test]
    fn due_times_do_not_drift() {
        let schedule = Schedule {
            start_ns: 7,
            period_ns: 1_000,
        };
        for (sequence, due_ns) in [(0, 7), (1, 1_007), (1_000, 1_000_007)] {
            assert_eq!(schedule.due_ns(sequence), due_ns);
        }
    }
}

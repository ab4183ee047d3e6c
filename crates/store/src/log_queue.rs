//! The queue between the log's callers and its writer.
//!
//! All writes share one queue, so they reach the disk in call order. Each callback runs exactly once, with no
//! lock held; successes are reported in call order. The first fault fails all queued and future requests. The
//! writer, a thread or a task, takes a [`Batch`], makes it durable with one flush, and reports the result.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_types::Position;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use crate::error::{StoreError, StoreFault};
use crate::limits::{QUEUE_BYTES_HARD, QUEUE_BYTES_SOFT};
use crate::log_view::{LogView, LogWrite, Lookup, Violation};
use crate::stats::{FlushTimes, StoreStats};
use crate::store::{Entry, LogState, WriteCallback};

/// Limits the size of a batch, which bounds how long its first write waits.
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Limits the number of jobs in a batch, for the same reason.
const BATCH_JOBS_MAX: usize = 4096;

pub(crate) struct WriteRequest {
    pub(crate) sequence: u64,
    queued_at: Instant,
    /// `None` for a no-op, which is queued only to keep the callbacks in order.
    pub(crate) write: Option<LogWrite>,
    pub(crate) done: WriteCallback,
}

/// A read of entries that are no longer in the log's in-memory tail.
pub(crate) struct ReadRequest {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) bytes_max: usize,
    /// `None` once the response has been sent.
    pub(crate) respond: Option<oneshot::Sender<Result<Vec<Entry>, StoreError>>>,
}

pub(crate) enum Job {
    Write(WriteRequest),
    Read(ReadRequest),
}

/// The jobs that share one flush.
pub(crate) struct Batch {
    pub(crate) jobs: Vec<Job>,
    /// The commit position, to be written after the jobs.
    pub(crate) committed: Option<Position>,
    bytes: usize,
}

pub(crate) enum WriterAction {
    Batch(Batch),
    /// Write this commit position, flush, and exit.
    Close(Option<Position>),
    /// Exit at once, after a fault or a simulated crash.
    Stop,
}

/// # Invariants
///
/// - The writes are queued in the order of their sequence numbers, and none is above `sequence`.
/// - At most one batch is in flight, so `queue_bytes` is 0 whenever the writer finds the queue empty.
struct State {
    view: LogView,
    queue: VecDeque<Job>,
    /// The bytes in the queue and in the batch in flight.
    queue_bytes: usize,
    sequence: u64,
    committed: Option<Position>,
    /// A vote that differs from the previous one only by its committed flag. It goes ahead of the next write.
    deferred_vote: Option<LogWrite>,
    /// When the oldest write of the batch in flight was queued.
    in_flight_since: Option<Instant>,
    flushes: FlushTimes,
    log_bytes: u64,
    closing: bool,
    stopped: Option<StoreError>,
}

/// Validates and queues the log's writes, and the reads that need the disk.
pub(crate) struct LogQueue {
    state: Mutex<State>,
    writer_thread: Condvar,
    writer_task: Notify,
    /// Notified when a batch completes or the store stops.
    progress: Notify,
    fault: watch::Sender<Option<Arc<StoreFault>>>,
}

/// Returns the callback unchanged, unless a test injects the bug of acknowledging before the fsync.
fn maybe_sabotaged(done: WriteCallback) -> WriteCallback {
    quorate_types::planted_bug!(AckBeforeFsync => {
        done(Ok(()));
        return Box::new(|_| {});
    });
    done
}

impl LogQueue {
    pub(crate) fn new(view: LogView, log_bytes: u64, flushes: FlushTimes) -> Self {
        Self {
            state: Mutex::new(State {
                view,
                queue: VecDeque::new(),
                queue_bytes: 0,
                sequence: 0,
                committed: None,
                deferred_vote: None,
                in_flight_since: None,
                flushes,
                log_bytes,
                closing: false,
                stopped: None,
            }),
            writer_thread: Condvar::new(),
            writer_task: Notify::new(),
            progress: Notify::new(),
            fault: watch::Sender::new(None),
        }
    }

    // The lock is held only for in-memory operations, none of which leaves the state half updated.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks a write against the in-memory view of the log, and queues it.
    pub(crate) fn submit(
        &self,
        done: WriteCallback,
        check: impl FnOnce(&mut LogView, u64) -> Result<Option<LogWrite>, Violation>,
    ) {
        let done = maybe_sabotaged(done);
        let mut state = self.lock();
        if let Err(error) = state.check_open() {
            drop(state);
            return done(Err(error));
        }
        let sequence = state.sequence + 1;
        let checked = check(&mut state.view, sequence).and_then(|write| {
            let bytes = write.as_ref().map_or(0, LogWrite::bytes);
            if state.queue_bytes.saturating_add(bytes) > QUEUE_BYTES_HARD && state.queue_bytes > 0 {
                return Err(format!(
                    "more writes arrived while {} bytes were already waiting for the disk",
                    state.queue_bytes
                ));
            }
            Ok(write)
        });
        match checked {
            Ok(write) => {
                state.queue_deferred_vote();
                state.sequence = sequence;
                state.queue_write(write, done);
                state.view.debug_check();
                drop(state);
                self.wake_writer();
            }
            Err(violation) => {
                drop(state);
                done(Err(self.fail(StoreFault::invariant(&violation))));
            }
        }
    }

    pub(crate) fn mark_vote_committed(&self) {
        let mut state = self.lock();
        if let (Ok(()), Some(mut vote)) = (state.check_open(), state.view.state().vote) {
            vote.committed = true;
            // The flag only raises the vote, so the view accepts it.
            state.deferred_vote = state.view.save_vote(vote).ok();
        }
    }

    pub(crate) fn save_committed(&self, committed: Option<Position>) {
        let mut state = self.lock();
        if state.check_open().is_ok() && state.view.save_committed(committed) {
            state.committed = committed;
        }
    }

    pub(crate) fn log_state(&self) -> LogState {
        self.lock().view.state()
    }

    /// Returns entries from the in-memory tail, or the receiver of a queued disk read as the inner `Err`.
    #[expect(clippy::type_complexity, reason = "either the entries or a receiver for them")]
    pub(crate) fn read(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Result<Vec<Entry>, oneshot::Receiver<Result<Vec<Entry>, StoreError>>>, StoreError> {
        let mut state = self.lock();
        state.check_open()?;
        match state.view.read(from, to, bytes_max) {
            Lookup::InMemory(entries) => Ok(Ok(entries)),
            Lookup::OnDisk { from, to } => {
                let (respond, receiver) = oneshot::channel();
                state.queue.push_back(Job::Read(ReadRequest {
                    from,
                    to,
                    bytes_max,
                    respond: Some(respond),
                }));
                drop(state);
                self.wake_writer();
                Ok(Err(receiver))
            }
        }
    }

    pub(crate) async fn wait_for_capacity(&self) {
        self.wait_until(|state| state.queue_bytes < QUEUE_BYTES_SOFT || state.check_open().is_err())
            .await;
    }

    /// Rejects all further requests. The writer exits after finishing the queued ones.
    pub(crate) fn begin_closing(&self) {
        self.lock().closing = true;
        self.wake_writer();
    }

    pub(crate) async fn wait_until_stopped(&self) {
        self.wait_until(|state| state.stopped.is_some()).await;
    }

    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            // Register before the check, so that no wakeup in between is lost.
            let progress = self.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            if condition(&self.lock()) {
                return;
            }
            progress.await;
        }
    }

    pub(crate) fn next_action_blocking(&self) -> WriterAction {
        let mut state = self.lock();
        loop {
            if let Some(work) = state.next_action() {
                return work;
            }
            state = self
                .writer_thread
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    pub(crate) async fn next_action(&self) -> WriterAction {
        loop {
            if let Some(work) = self.lock().next_action() {
                return work;
            }
            // `notify_one` stores a permit if there is no waiter yet, and there is only one writer.
            self.writer_task.notified().await;
        }
    }

    /// Marks a batch as durable, and calls the callbacks of its writes in order.
    pub(crate) fn complete_batch(&self, batch: Batch, took: Duration, log_bytes: u64) {
        let writes = batch.jobs.into_iter().filter_map(|job| match job {
            Job::Write(request) => Some(request),
            Job::Read(_) => None,
        });
        let (mut callbacks, mut entries, mut sequence) = (Vec::new(), 0, 0);
        for request in writes {
            entries += request.write.as_ref().map_or(0, LogWrite::entries);
            debug_assert!(sequence <= request.sequence);
            sequence = request.sequence;
            callbacks.push(request.done);
        }
        let mut state = self.lock();
        debug_assert!(sequence <= state.sequence);
        state.view.mark_durable(sequence);
        state.view.debug_check();
        state.queue_bytes -= batch.bytes;
        state.in_flight_since = None;
        state.log_bytes = log_bytes;
        if !callbacks.is_empty() {
            state.flushes.record(took, entries);
        }
        drop(state);
        for done in callbacks {
            done(Ok(()));
        }
        self.progress.notify_waiters();
    }

    /// Fails the batch and all queued and future requests, with this fault or an earlier one.
    pub(crate) fn fail_batch(&self, batch: Batch, fault: StoreFault) {
        let error = self.fail(fault);
        fail_jobs(batch.jobs, &error);
    }

    /// Stops the store. Fails all queued and future requests, with this fault or an earlier one.
    pub(crate) fn fail(&self, fault: StoreFault) -> StoreError {
        let fault = Arc::new(fault);
        let error = StoreError::Fault(Arc::clone(&fault));
        let first = self.stop(error);
        self.fault.send_if_modified(|seen| {
            let is_first = seen.is_none() && matches!(&first, StoreError::Fault(f) if Arc::ptr_eq(f, &fault));
            if is_first {
                *seen = Some(fault);
            }
            is_first
        });
        first
    }

    pub(crate) fn mark_closed(&self) {
        self.stop(StoreError::Closed);
    }

    /// Stops the store and fails all queued jobs. Returns `error`, or the earlier error if already stopped.
    fn stop(&self, error: StoreError) -> StoreError {
        let mut state = self.lock();
        let error = state.stopped.get_or_insert(error).clone();
        let jobs = std::mem::take(&mut state.queue);
        drop(state);
        fail_jobs(jobs, &error);
        self.wake_writer();
        self.progress.notify_waiters();
        error
    }

    /// Simulates a crash: stops without any callback. Returns the queued jobs and unwritten commit position.
    pub(crate) fn simulate_crash(&self) -> (VecDeque<Job>, Option<Position>) {
        let mut state = self.lock();
        state.stopped.get_or_insert(StoreError::Closed);
        let left = (std::mem::take(&mut state.queue), state.committed.take());
        drop(state);
        self.wake_writer();
        self.progress.notify_waiters();
        left
    }

    pub(crate) fn check_open(&self) -> Result<(), StoreError> {
        self.lock().check_open()
    }

    pub(crate) fn stats(&self) -> StoreStats {
        let state = self.lock();
        let oldest = state.in_flight_since.or_else(|| oldest_write(&state.queue));
        StoreStats {
            oldest_unfinished: oldest.map(|queued_at| queued_at.elapsed()),
            queue_bytes: state.queue_bytes,
            log_bytes: state.log_bytes,
            ..state.flushes.stats()
        }
    }

    pub(crate) fn fault(&self) -> watch::Receiver<Option<Arc<StoreFault>>> {
        self.fault.subscribe()
    }

    pub(crate) fn wake_writer(&self) {
        self.writer_thread.notify_one();
        self.writer_task.notify_one();
    }
}

impl State {
    fn check_open(&self) -> Result<(), StoreError> {
        match &self.stopped {
            Some(error) => Err(error.clone()),
            None if self.closing => Err(StoreError::Closed),
            None => Ok(()),
        }
    }

    fn queue_write(&mut self, write: Option<LogWrite>, done: WriteCallback) {
        self.queue_bytes += write.as_ref().map_or(0, LogWrite::bytes);
        self.queue.push_back(Job::Write(WriteRequest {
            sequence: self.sequence,
            queued_at: Instant::now(),
            write,
            done,
        }));
    }

    fn queue_deferred_vote(&mut self) {
        if let Some(vote) = self.deferred_vote.take() {
            self.queue_write(Some(vote), Box::new(drop));
        }
    }

    fn next_action(&mut self) -> Option<WriterAction> {
        if self.stopped.is_some() {
            return Some(WriterAction::Stop);
        }
        if self.closing {
            self.queue_deferred_vote();
        }
        if self.queue.is_empty() {
            debug_assert_eq!(self.queue_bytes, 0);
            return self.closing.then(|| WriterAction::Close(self.committed.take()));
        }
        let mut batch = Batch {
            jobs: Vec::new(),
            committed: None,
            bytes: 0,
        };
        self.in_flight_since = oldest_write(&self.queue);
        while batch.bytes < BATCH_BYTES_MAX && batch.jobs.len() < BATCH_JOBS_MAX {
            let Some(job) = self.queue.pop_front() else {
                break;
            };
            if let Job::Write(request) = &job {
                batch.bytes += request.write.as_ref().map_or(0, LogWrite::bytes);
            }
            batch.jobs.push(job);
        }
        // Write the commit position only once the queue is empty: it may refer to a queued entry.
        if self.queue.is_empty() && batch.has_writes() {
            batch.committed = self.committed.take();
        }
        Some(WriterAction::Batch(batch))
    }
}

impl Batch {
    /// Whether the batch needs a flush.
    pub(crate) fn has_writes(&self) -> bool {
        self.jobs.iter().any(|job| matches!(job, Job::Write(_)))
    }
}

fn oldest_write(queue: &VecDeque<Job>) -> Option<Instant> {
    queue.iter().find_map(|job| match job {
        Job::Write(request) => Some(request.queued_at),
        Job::Read(_) => None,
    })
}

fn fail_jobs(jobs: impl IntoIterator<Item = Job>, error: &StoreError) {
    for job in jobs {
        match job {
            Job::Write(request) => (request.done)(Err(error.clone())),
            Job::Read(request) => drop(request.respond.map(|respond| respond.send(Err(error.clone())))),
        }
    }
}

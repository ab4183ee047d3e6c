//! The thread that measures memory, defragments the state, and raises and clears the memory alarm.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::DefragmentCursor;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::gauge::MemoryGauge;
use super::usage::Usage;
use crate::state::applied::AppliedState;

const MEASURE_EVERY: Duration = Duration::from_millis(100);
/// A container's limit can change while it runs.
const READ_LIMIT_EVERY: Duration = Duration::from_secs(2);
/// The pause between two steps of a defragmentation, in which entries are applied.
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// How long a defragmentation that ran short of memory waits before it starts again.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Seconds after a defragmentation at which memory is released again: a snapshot or a backup may hold the old rows.
const RELEASE_AGAIN_AFTER_S: [u64; 3] = [120, 15, 2];
/// From this percentage of the limit on, free memory matters more than speed.
const PRESSURE_PERCENT: u64 = 70;
/// Smaller deletions are not worth a defragmentation.
const FREED_BYTES_MIN: u64 = 16 << 20;
/// Under pressure, deletions that are this many times smaller are worth one.
const PRESSURE_DIVISOR: u64 = 8;
/// The resident memory may exceed the state by this percentage without being fragmented.
const OVERHEAD_PERCENT: u64 = 25;
/// Under pressure, free memory is released after each growth by this percentage of the limit.
const RELEASE_GROWTH_PERCENT: u64 = 3;
/// While the alarm is raised, free memory is released this often.
const RELEASE_IN_ALARM_EVERY: Duration = Duration::from_secs(1);
/// A defragmentation may always grow the process to this percentage of the limit.
const DEFRAGMENT_ROOM_PERCENT: u64 = 75;
/// It may also exceed that, or the memory at its start, by this percentage of the limit.
const DEFRAGMENT_GROWTH_PERCENT: u64 = 4;

/// The memory of the process that a replica runs in.
pub trait ProcessMemory: Send + Sync {
    /// The memory that the process may use.
    fn limit_bytes(&self) -> u64;
    /// The memory in use, without the page cache; 0 if it is unknown.
    fn resident_bytes(&self) -> u64;
    /// Returns the allocator's free memory to the kernel.
    fn release(&self);
}

struct Monitor {
    gauge: Arc<MemoryGauge>,
    process: Arc<dyn ProcessMemory>,
    stop: CancellationToken,
    usage: Usage,
    is_near_limit: bool,
    /// The sum of the state's decreases since the last defragmentation.
    freed_bytes: u64,
    limit_read_at: Instant,
    released_at: Instant,
    /// The next one is last.
    planned_releases: Vec<Instant>,
    /// The lowest resident memory since the last release.
    resident_min: u64,
    retry_at: Instant,
}

/// Starts the monitor, which runs until `stop`.
pub(crate) fn start(
    gauge: Arc<MemoryGauge>,
    process: Arc<dyn ProcessMemory>,
    quota: u64,
    stop: CancellationToken,
) {
    let (sender, requests) = mpsc::channel();
    if gauge.defragment_requests.set(sender).is_err() {
        return;
    }
    let usage = Usage {
        limit: process.limit_bytes(),
        quota,
        ..Usage::default()
    };
    gauge.usage.store(Some(Arc::new(usage)));
    if let Some(warning) = usage.quota_warning() {
        tracing::warn!("{warning}");
    }
    let now = Instant::now();
    let monitor = Monitor {
        gauge,
        process,
        stop,
        usage,
        is_near_limit: false,
        freed_bytes: 0,
        limit_read_at: now,
        released_at: now,
        planned_releases: Vec::new(),
        resident_min: 0,
        retry_at: now,
    };
    let thread = thread::Builder::new().name("quorate-memory".to_owned());
    if let Err(error) = thread.spawn(move || monitor.run(&requests)) {
        tracing::warn!(%error, "cannot monitor memory; only the quota limits the state");
    }
}

impl Monitor {
    fn run(mut self, requests: &mpsc::Receiver<oneshot::Sender<bool>>) {
        // The second condition ends the thread if the replica is dropped without a shutdown.
        while !self.stop.is_cancelled() && Arc::strong_count(&self.gauge) > 1 {
            let first = requests.recv_timeout(MEASURE_EVERY);
            let waiting: Vec<_> = first.into_iter().chain(requests.try_iter()).collect();
            let Some(state) = self.gauge.state.get().cloned() else {
                continue;
            };
            self.measure(&state);
            if !waiting.is_empty() || self.is_fragmented() {
                let is_finished = self.defragment(&state);
                for request in waiting {
                    let _ = request.send(is_finished);
                }
            }
        }
    }

    fn is_under_pressure(&self) -> bool {
        self.usage.needed() >= self.usage.percent_of_limit(PRESSURE_PERCENT)
    }

    /// A defragmentation copies the state, so it waits for deletions in proportion to that.
    fn is_fragmented(&self) -> bool {
        let Usage { state, resident, .. } = self.usage;
        let mut freed_bytes_min = state.max(FREED_BYTES_MIN);
        if self.is_under_pressure() {
            freed_bytes_min /= PRESSURE_DIVISOR;
        }
        let has_waste = resident > state + state * OVERHEAD_PERCENT / 100;
        self.freed_bytes >= freed_bytes_min && has_waste && Instant::now() >= self.retry_at
    }

    fn measure(&mut self, state: &AppliedState) {
        self.read_usage(state);
        self.release_if_due();
        self.update_alarm();
    }

    fn read_usage(&mut self, state: &AppliedState) {
        if self.limit_read_at.elapsed() >= READ_LIMIT_EVERY {
            (self.usage.limit, self.limit_read_at) = (self.process.limit_bytes(), Instant::now());
        }
        let machine = state.machine();
        let state_bytes = machine.state_bytes();
        self.usage.keys = machine.image().kv_key_count();
        drop(machine);
        self.freed_bytes += self.usage.state.saturating_sub(state_bytes);
        self.usage.state = state_bytes;
        self.usage.resident = self.process.resident_bytes();
        self.resident_min = self.resident_min.min(self.usage.resident);
    }

    fn release_if_due(&mut self) {
        let has_grown =
            self.usage.resident >= self.resident_min + self.usage.percent_of_limit(RELEASE_GROWTH_PERCENT);
        // Memory that is merely not released must neither raise the alarm nor keep it raised.
        let decides_alarm = self.usage.is_near_limit(self.is_near_limit)
            && (!self.is_near_limit || self.released_at.elapsed() >= RELEASE_IN_ALARM_EVERY);
        let is_planned = self.planned_releases.pop_if(|at| *at <= Instant::now()).is_some();
        if decides_alarm || is_planned || self.is_under_pressure() && has_grown {
            self.release();
        }
    }

    fn update_alarm(&mut self) {
        self.is_near_limit = self.usage.is_near_limit(self.is_near_limit);
        let alarm = self.is_near_limit || self.usage.state >= self.usage.state_max();
        self.gauge.usage.store(Some(Arc::new(self.usage)));
        match (self.gauge.alarm.swap(alarm, Ordering::Relaxed), alarm) {
            (false, true) => tracing::warn!("{}", self.usage.alarm_warning()),
            (true, false) => tracing::info!("the memory alarm has cleared"),
            _ => {}
        }
    }

    fn release(&mut self) {
        self.process.release();
        self.usage.resident = self.process.resident_bytes();
        (self.resident_min, self.released_at) = (self.usage.resident, Instant::now());
    }

    /// Returns false if it stopped early. It must, near the limit, while a snapshot or a backup holds the old rows.
    fn defragment(&mut self, state: &AppliedState) -> bool {
        let before = self.usage;
        let room = before
            .resident
            .max(before.percent_of_limit(DEFRAGMENT_ROOM_PERCENT));
        let resident_max = room + before.percent_of_limit(DEFRAGMENT_GROWTH_PERCENT);
        let freed_bytes = self.freed_bytes;
        let mut next = Some(DefragmentCursor::START);
        while let Some(cursor) = next {
            if self.stop.is_cancelled()
                || Arc::strong_count(&self.gauge) == 1
                || self.usage.resident > resident_max
            {
                self.retry_at = Instant::now() + RETRY_AFTER;
                return false;
            }
            next = state.defragment_step(cursor);
            self.gauge.moves.send_replace(());
            thread::sleep(STEP_PAUSE);
            self.measure(state);
        }
        self.freed_bytes -= freed_bytes;
        self.planned_releases = RELEASE_AGAIN_AFTER_S
            .map(|seconds| Instant::now() + Duration::from_secs(seconds))
            .into();
        self.release();
        self.measure(state);
        tracing::info!(
            state_mib = self.usage.state >> 20,
            resident_before_mib = before.resident >> 20,
            resident_mib = self.usage.resident >> 20,
            "defragmented the state"
        );
        true
    }
}

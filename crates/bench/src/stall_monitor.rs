//! Detects stalls of the machine itself during a round of the failover benchmark.
//!
//! Two probe threads time trivial operations: one sleeps for a millisecond in a loop, and the other syncs one
//! byte to a file next to the members' data. If either takes 10 ms or more, the measured write outage
//! reflects the machine as much as the cluster. The main figures still include all rounds; those without
//! stalls are also reported separately. Before each fault, the benchmark waits for the machine to become
//! quiet.
//!
//! The cause of a stall is not determined. The members also load the machine, so a cluster with its own cores
//! and disk sees fewer stalls.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::clock::{now_ns, to_ns};

const PROBE_SLEEP: Duration = Duration::from_millis(1);
const SYNC_INTERVAL: Duration = Duration::from_millis(10);
pub(crate) const STALL_MS: u64 = 10;
/// The machine is quiet after this long without a stall.
const QUIET_PERIOD: Duration = Duration::from_millis(500);
/// A virtual machine returns an exited process's memory to its host after two seconds (Linux,
/// `mm/page_reporting.c`), which was seen to stall the disk for up to 90 ms. This covers the delay and the
/// stall, with a margin.
const MEMORY_RETURN_DELAY: Duration = Duration::from_millis(2_500);
/// The longest wait for quiet. A machine that is busy with other work never becomes quiet.
const QUIET_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most stalls that are recorded. A run with more has no useful figures anyway.
const STALLS_MAX: usize = 65_536;

type Stall = (u64, u64); // The start and end, in nanoseconds.

pub(crate) struct StallMonitor {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// When a member's process last exited, or 0 if none has.
    exited_ns: AtomicU64,
    stalls: Mutex<Vec<Stall>>,
    /// When the sync in progress started, or 0 if there is none. The sleeping probe needs no such field,
    /// because a stall that delays that probe also delays the thread that would read the field.
    sync_started_ns: AtomicU64,
}

impl Shared {
    fn stalls(&self) -> MutexGuard<'_, Vec<Stall>> {
        // Nothing panics while it holds the lock.
        self.stalls.lock()
    }

    /// Whether the sync in progress has already taken long enough to be a stall.
    fn is_sync_stalled(&self, now_ns: u64) -> bool {
        let started_ns = self.sync_started_ns.load(Ordering::Relaxed);
        started_ns > 0 && is_stall(started_ns, now_ns)
    }

    /// Repeats `operation` until it fails or the monitor stops, and records each call that stalls.
    fn probe(&self, mut operation: impl FnMut() -> io::Result<()>, interval: Duration) {
        while !self.stop.load(Ordering::Relaxed) {
            let start_ns = now_ns();
            if operation().is_err() {
                return;
            }
            let end_ns = now_ns();
            let mut stalls = self.stalls();
            if is_stall(start_ns, end_ns) && stalls.len() < STALLS_MAX {
                stalls.push((start_ns, end_ns));
            }
            drop(stalls);
            thread::sleep(interval);
        }
    }
}

impl StallMonitor {
    /// Starts both probe threads. The disk probe's file is created in `directory`.
    pub(crate) fn start(directory: &Path) -> io::Result<Self> {
        let file = File::create(directory.join("pauses"))?;
        let shared = Arc::new(Shared::default());
        let (sleeper, writer) = (Arc::clone(&shared), Arc::clone(&shared));
        let sleep_once = move || {
            thread::sleep(PROBE_SLEEP);
            Ok(())
        };
        let sync_state = Arc::clone(&shared);
        let sync_byte = move || {
            sync_state.sync_started_ns.store(now_ns(), Ordering::Relaxed);
            let durable = file.write_all_at(b"q", 0).and_then(|()| file.sync_data());
            sync_state.sync_started_ns.store(0, Ordering::Relaxed);
            durable
        };
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        Ok(Self {
            shared,
            threads: vec![
                named("sleep-probe").spawn(move || sleeper.probe(sleep_once, Duration::ZERO))?,
                named("sync-probe").spawn(move || writer.probe(sync_byte, SYNC_INTERVAL))?,
            ],
        })
    }

    /// The length in nanoseconds of the longest stall that overlaps this interval, or 0. A stall still in
    /// progress is not included.
    pub(crate) fn longest_stall_ns(&self, start_ns: u64, end_ns: u64) -> u64 {
        longest_stall_ns(&self.shared.stalls(), start_ns, end_ns)
    }

    /// Records that a member's process has exited. That starts `MEMORY_RETURN_DELAY`.
    pub(crate) fn member_exited(&self) {
        self.shared.exited_ns.store(now_ns(), Ordering::Relaxed);
    }

    /// Waits, for a limited time, until the machine is quiet. Otherwise a round would measure the
    /// after-effects of the previous one, such as a member loading its state or a virtual machine returning
    /// memory. Real crashes are too far apart to affect each other.
    pub(crate) async fn wait_until_quiet(&self) {
        let quiet = async {
            loop {
                let now_ns = now_ns();
                let exited_ns = self.shared.exited_ns.load(Ordering::Relaxed);
                if !self.shared.is_sync_stalled(now_ns) && is_quiet(&self.shared.stalls(), exited_ns, now_ns)
                {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        // On timeout the round runs anyway. If the machine stalls again, the round is reported as stalled.
        let _ = tokio::time::timeout(QUIET_TIMEOUT, quiet).await;
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // The probe threads do not panic.
            let _ = thread.join();
        }
    }
}

fn is_stall(start_ns: u64, end_ns: u64) -> bool {
    end_ns.saturating_sub(start_ns) >= STALL_MS * 1_000_000
}

fn is_quiet(stalls: &[Stall], exited_ns: u64, now_ns: u64) -> bool {
    let ago_ns = |time| now_ns.saturating_sub(to_ns(time));
    longest_stall_ns(stalls, ago_ns(QUIET_PERIOD), now_ns) == 0 && exited_ns <= ago_ns(MEMORY_RETURN_DELAY)
}

fn longest_stall_ns(stalls: &[Stall], start_ns: u64, end_ns: u64) -> u64 {
    let overlaps = |(from, to): &&Stall| *from < end_ns && *to > start_ns;
    let overlapping = stalls.iter().filter(overlaps);
    overlapping.map(|(from, to)| to - from).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_overlapping_stall_counts_in_full() {
        let stalls = [(10, 30), (50, 55), (90, 120)];
        let cases = [
            ("the interval ends before all stalls", 0, 10, 0),
            ("a stall begins in the interval", 0, 11, 20),
            ("a stall ends in the interval", 29, 40, 20),
            ("the interval is between two stalls", 30, 50, 0),
            ("the interval contains one stall", 40, 60, 5),
            ("the interval contains all stalls", 0, 200, 30),
            ("the interval is inside a stall", 100, 101, 30),
        ];
        for (name, from, to, want) in cases {
            assert_eq!(longest_stall_ns(&stalls, from, to), want, "{name}");
        }
    }

    #[test]
    fn quiet_needs_no_recent_stall_or_process_exit() {
        let at = |ms: u64| ms * 1_000_000;
        // Name, stall interval, time of a member's exit, current time (all in ms), expected result.
        let cases = [
            ("no stall and no exit", (0, 0), 0, 10_000, true),
            ("a stall just now", (9_000, 9_501), 0, 10_000, false),
            ("a stall long ago", (9_000, 9_500), 0, 10_000, true),
            ("an exit just now", (0, 0), 7_501, 10_000, false),
            ("an exit long ago", (0, 0), 7_500, 10_000, true),
            (
                "an old exit and a recent stall",
                (9_600, 9_700),
                7_000,
                10_000,
                false,
            ),
        ];
        for (name, (from, to), ended, now, want) in cases {
            assert_eq!(
                is_quiet(&[(at(from), at(to))], at(ended), at(now)),
                want,
                "{name}"
            );
        }
    }

    #[test]
    fn disk_stall_is_detected_while_in_progress() {
        let at = |ms: u64| ms * 1_000_000;
        // Name, start of the sync in ms, expected result. The current time is 100 ms.
        let cases = [
            ("no sync in progress", 0, false),
            ("a short sync", 91, false),
            ("a long sync", 90, true),
            ("a sync that started after the clock was read", 101, false),
        ];
        for (name, since, want) in cases {
            let shared = Shared::default();
            shared.sync_started_ns.store(at(since), Ordering::Relaxed);
            assert_eq!(shared.is_sync_stalled(at(100)), want, "{name}");
        }
    }

    #[test]
    fn only_slow_operations_count_as_stalls() {
        let shared = Shared::default();
        let mut calls = 0;
        let operation = || {
            calls += 1;
            match calls {
                1 => Ok(()),
                2 => {
                    thread::sleep(Duration::from_millis(STALL_MS));
                    Ok(())
                }
                _ => Err(io::Error::other("the end")),
            }
        };
        shared.probe(operation, Duration::ZERO);
        // The first call also counts if the machine happened to stall during it.
        assert!((1..=2).contains(&shared.stalls().len()));
        let monitor = StallMonitor::start(tempfile::tempdir().expect("a directory").path()).expect("starts");
        assert!(monitor.longest_stall_ns(0, u64::MAX) < u64::MAX);
    }
}

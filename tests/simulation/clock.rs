//! Replaces the process's clocks with simulated time.
//!
//! Quorate's own code uses tokio's clock or an injected one, but some libraries use the system's: HTTP/2
//! drops a reset stream after one second, and HTTP responses carry the date. On a busy machine, that is
//! enough to make two runs of one seed differ. This program therefore defines the `clock_gettime` that the
//! standard library calls. Once [`set`] has been called, `Instant::now` and `SystemTime::now` advance only
//! when `set` is called again, or [`block_for`].
//!
//! Direct system calls are not intercepted. Outside Linux the clocks stay real, and traces may differ.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Nanoseconds since the Unix epoch, or 0 before the first simulation.
static NOW_NS: AtomicU64 = AtomicU64::new(0);
/// The total of [`block_for`] in the current poll, by which the clocks are ahead of the simulation.
static BLOCKED_NS: AtomicU64 = AtomicU64::new(0);

/// Sets every clock of this process to this time after the Unix epoch.
pub(crate) fn set(since_epoch: Duration) {
    let now = u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX);
    NOW_NS.store(now, Ordering::Relaxed);
}

/// Runs a future that calls [`block_for`]. The clocks are set back after each poll, because the checks of leases
/// read them too.
pub(crate) fn allow_blocking<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    poll_fn(move |context| {
        let polled = future.as_mut().poll(context);
        BLOCKED_NS.store(0, Ordering::Relaxed);
        polled
    })
}

/// Stands for a computation of this length, within [`allow_blocking`]. The hosts' own clocks do not advance.
pub(crate) fn block_for(duration: Duration) {
    let end = Instant::now() + duration;
    BLOCKED_NS.fetch_add(duration.as_nanos() as u64, Ordering::Relaxed);
    // This sleeps only where the clocks are real.
    std::thread::sleep(end.saturating_duration_since(Instant::now()));
}

/// Overrides the C library's function for everything that is linked into this program.
///
/// # Safety
/// As for libc's function: `time` must be valid for a write, or null.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "std's clocks can only be replaced by overriding libc's clock_gettime"
)]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let now = NOW_NS.load(Ordering::Relaxed);
    if now == 0 || time.is_null() {
        // SAFETY: the system call of the same name takes the same arguments, and checks the pointer itself.
        let outcome = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
        return -libc::c_int::from(outcome != 0);
    }
    let now = now + BLOCKED_NS.load(Ordering::Relaxed);
    let seconds = libc::time_t::try_from(now / 1_000_000_000).unwrap_or_default();
    let nanoseconds = libc::c_long::try_from(now % 1_000_000_000).unwrap_or_default();
    // SAFETY: the caller promises that `time` is valid, and it is not null.
    unsafe {
        time.write(libc::timespec {
            tv_sec: seconds,
            tv_nsec: nanoseconds,
        })
    };
    0
}

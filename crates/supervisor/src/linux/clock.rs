//! Deadlines on `CLOCK_BOOTTIME`, which other processes can read too, and which advances during a suspend.

use std::io;
use std::ops::{Add, Sub};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};
use serde::{Deserialize, Serialize};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct BootTime(Duration);

impl BootTime {
    pub(super) fn now() -> Self {
        let now = clock_gettime(ClockId::Boottime);
        Self(now.try_into().expect("the time since boot is not negative"))
    }

    pub(super) fn as_nanos(self) -> u128 {
        self.0.as_nanos()
    }

    pub(super) fn has_passed(self) -> bool {
        self <= Self::now()
    }

    pub(super) fn remaining(self) -> Duration {
        self.0.saturating_sub(Self::now().0)
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl Sub<Duration> for BootTime {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

/// Simultaneous readings of both clocks, for converting an `Instant` to a `BootTime`. Create the anchor
/// before requesting the lease whose deadlines it converts: a later system suspend then makes a converted
/// deadline too early, never too late.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClockAnchor {
    boot: BootTime,
    instant: Instant,
}

impl ClockAnchor {
    pub(super) fn now() -> Self {
        // In this order, a delay between the two readings also makes deadlines earlier.
        let boot = BootTime::now();
        let instant = Instant::now();
        Self { boot, instant }
    }

    pub(super) fn instant(self) -> Instant {
        self.instant
    }

    pub(super) fn to_boot_time(self, deadline: Instant) -> BootTime {
        self.boot + deadline.saturating_duration_since(self.instant)
            - self.instant.saturating_duration_since(deadline)
    }
}

/// A timer that fires on resume if its time passed during a suspend.
#[derive(Debug)]
pub(super) struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    #[allow(unsafe_code, reason = "tokio has no safe way to register a descriptor")]
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let fd = timerfd_create(TimerfdClockId::Boottime, flags)?;
        // Safety: an `OwnedFd` stays open and unchanged until it is dropped.
        Ok(Self(unsafe {
            AsyncFd::register_with_interest(fd, Interest::READABLE)
        }?))
    }

    /// Cancel-safe.
    pub(super) async fn sleep_until(&mut self, time: BootTime) {
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: time.0.try_into().expect("a deadline fits a timespec"),
        };
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::ABSTIME, &once).expect("the timer is valid");
        while !time.has_passed() {
            self.0
                .readable()
                .await
                .expect("the runtime is running")
                .clear_ready();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_preserves_the_offset_from_the_anchor() {
        let anchor = ClockAnchor::now();
        let step = Duration::from_millis(5);
        assert_eq!(anchor.to_boot_time(anchor.instant + step), anchor.boot + step);
        assert_eq!(anchor.to_boot_time(anchor.instant - step), anchor.boot - step);
    }

    #[tokio::test]
    async fn a_timer_ignores_the_expiry_of_its_previous_use() {
        let mut timer = Timer::new().unwrap();
        for millis in [0, 20, 0, 20] {
            let time = BootTime::now() + Duration::from_millis(millis);
            timer.sleep_until(time).await;
            assert!(time.has_passed());
        }
    }
}

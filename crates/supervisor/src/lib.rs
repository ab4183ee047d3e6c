//! The supervisor behind `quorate run`: it runs an active/standby service on the one host that holds its
//! elected role. This crate's API is unstable.
//!
//! Two processes share the work, so that either alone can stop the service in time:
//!
//! - The *supervisor* campaigns for the role, runs the health checks, serves the HTTP probe and sends the
//!   watchdog each renewed deadline of the role's lease.
//! - The *watchdog*, its child in a separate Unix session, starts and stops the service. It starts nothing
//!   after the deadline, and stops everything before it. It never talks to the cluster.
//!
//! If the watchdog dies or hangs, the supervisor stops the service. If both die, the kernel kills the
//! program's process group and lets the virtual IP addresses expire, and a helper shell that waits for the
//! watchdog's exit kills the program's cgroup.
//!
//! A supervisor serves one role. For several roles, a *manager* process starts one supervisor per role.

#[cfg(target_os = "linux")]
mod linux;
mod settings;

#[cfg(target_os = "linux")]
pub use linux::{is_program_stopped, run, run_if_watchdog, run_program, run_roles};
pub use settings::{Check, ClientFactory, Error, Restart, Service, Settings, SettingsLoader, Vip};

/// Always fails, because supervision needs Linux.
#[cfg(not(target_os = "linux"))]
pub fn run(
    _: Settings,
    _: ClientFactory,
    _: Option<SettingsLoader<Settings>>,
) -> std::pin::Pin<Box<dyn Future<Output = Result<u8, Error>>>> {
    Box::pin(async { Err(Error::Setup("`quorate run` works only on Linux".to_owned())) })
}

/// Always fails, because supervision needs Linux.
#[cfg(not(target_os = "linux"))]
pub async fn run_roles(_: SettingsLoader<Vec<Settings>>) -> Result<u8, Error> {
    Err(Error::Setup("`quorate run` works only on Linux".to_owned()))
}

/// Always fails, because running a program needs Linux.
#[cfg(not(target_os = "linux"))]
pub async fn run_program(
    _: &[std::ffi::OsString],
    _: tokio::sync::watch::Receiver<Option<std::ops::Range<std::time::Instant>>>,
    _: std::time::Duration,
) -> Result<u8, Error> {
    Err(Error::Setup("running a program works only on Linux".to_owned()))
}

/// No program runs on this system.
#[cfg(not(target_os = "linux"))]
#[must_use]
pub fn is_program_stopped() -> bool {
    false
}

/// There is no watchdog on this system.
#[cfg(not(target_os = "linux"))]
#[must_use]
pub fn run_if_watchdog() -> Option<std::process::ExitCode> {
    None
}

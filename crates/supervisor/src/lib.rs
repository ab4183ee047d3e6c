//! The supervisor behind `quorate run`: it runs a service on the one host that holds a role. Nothing here is a stable
//! interface.
//!
//! Two processes share the work, so that either alone can stop the service in time:
//!
//! - The *supervisor* campaigns for the role, runs the check, serves the probe and passes on each renewed deadline.
//! - The *watchdog*, its child in a session of its own, starts and stops the service. It starts nothing after the deadline,
//!   and stops everything before it. It never talks to the cluster.
//!
//! If the watchdog dies or hangs, the supervisor stops the service. If both die, the kernel kills the program's process
//! group and lets the addresses expire, and a shell that waits for that kills the program's cgroup.
//!
//! A supervisor serves one role. For several roles, a *manager* process starts one supervisor each.

#[cfg(target_os = "linux")]
mod linux;
mod settings;

#[cfg(target_os = "linux")]
pub use linux::{run, run_if_watchdog, run_program, run_roles};
pub use settings::{Check, Connect, Error, Load, Restart, Service, Settings, Vip};

/// Supervision needs Linux.
///
/// # Errors
/// Always.
#[cfg(not(target_os = "linux"))]
pub async fn run(_: Settings, _: Connect, _: Option<Load<Settings>>) -> Result<u8, Error> {
    Err(Error::Setup("`quorate run` works only on Linux".to_owned()))
}

/// Supervision needs Linux.
///
/// # Errors
/// Always.
#[cfg(not(target_os = "linux"))]
pub async fn run_roles(_: Load<Vec<Settings>>) -> Result<u8, Error> {
    Err(Error::Setup("`quorate run` works only on Linux".to_owned()))
}

/// Running a program needs Linux.
///
/// # Errors
/// Always.
#[cfg(not(target_os = "linux"))]
pub async fn run_program(
    _: &[std::ffi::OsString],
    _: tokio::sync::watch::Receiver<Option<std::time::Instant>>,
) -> Result<u8, Error> {
    Err(Error::Setup("running a program works only on Linux".to_owned()))
}

/// There is no watchdog on this system.
#[cfg(not(target_os = "linux"))]
#[must_use]
pub fn run_if_watchdog() -> Option<std::process::ExitCode> {
    None
}

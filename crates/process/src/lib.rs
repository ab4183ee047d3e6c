//! Flags, logging, signals and exit codes, shared by the `quorate` binary and by programs that embed a replica.

pub mod exit;
pub mod flags;
pub mod inherited;
pub mod log;
pub mod log_queue;
#[cfg(target_os = "linux")]
mod memory_holder;
pub mod notify;
pub mod setup;
pub mod signals;

//! The Linux implementation of `quorate run`, which runs a service on one elected host.

mod address;
mod announce;
mod backoff;
mod cgroup;
mod channel;
mod check;
mod cleanup;
mod clock;
mod command;
mod connection;
mod election;
mod holder;
mod host;
mod known_cluster;
mod link;
mod lock;
mod manager;
mod notifier;
mod preflight;
mod probe;
mod process;
mod program;
mod signals;
mod supervisor;
mod suspension;
mod title;
mod watchdog;
mod watchdog_handle;

pub use manager::run_roles;
pub use program::run_program;
pub use supervisor::run;
pub use suspension::is_program_stopped;
pub use watchdog::run_if_watchdog;

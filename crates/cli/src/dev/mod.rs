//! `quorate dev`: runs a local cluster with workers and load, so that a user can watch it and make it fail.
//!
//! On exit it stops every process, removes its temporary directory and restores the terminal. It displays
//! only what clients and replicas report. The `command`, `state` and `screen` modules read no clock and do no
//! I/O. It does not simulate network faults; for measurements, see `quorate bench`.

mod arguments;
mod cluster_dir;
mod command;
mod event;
mod format;
mod input;
mod monotonic_time;
mod output;
mod poll;
mod process_control;
mod run;
mod screen;
mod state;
mod terminal;
#[cfg(test)]
mod test_support;
mod ui;
mod workload;

pub(crate) use arguments::Arguments;

use tokio::runtime::Builder;

use crate::exit::Failure;

/// Two runtime threads, so that the load does not delay the display.
const THREADS: usize = 2;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(THREADS)
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(run::run(arguments))
}

//! Simulated workers. They accept assignments, spend about as long on each as a real worker would,
//! occasionally fail, and release an assignment when it is revoked.
//!
//! They follow the worker protocol, because they are ordinary `quorate-client` workers with added delays.
//! Data nodes pretend to write the rows that proxies reserved. No rows are actually read, loaded or indexed,
//! and traffic between workers is not simulated.

mod consume;
mod event;
mod memory;
mod simulation;
mod start;

pub use event::{Activity, Event, WrittenBinlog};
pub use simulation::SimulationConfig;
pub use start::{WorkerName, start};

//! An in-memory network on which a test injects faults. With tokio's clock paused, durations are exact on
//! any machine.

mod network;
mod relay;

pub use network::{Settings, TestNetwork};
pub use relay::{Action, Flow};

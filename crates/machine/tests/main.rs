//! The state machine as a whole: golden logs, laws that hold for random commands, and scripts.
#![allow(clippy::unwrap_used)]

mod golden;
mod laws;
mod scripts;

//! Tests of the whole state machine: golden logs, property tests over random commands, and scripts.
#![allow(clippy::unwrap_used)]

mod golden;
mod properties;
mod scripts;

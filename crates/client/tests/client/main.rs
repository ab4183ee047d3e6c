//! Tests the client against scripted replicas, on an in-memory network and with paused time. A test that
//! spans ten seconds therefore runs at once, and is deterministic.

#![allow(clippy::unwrap_used)]

mod calls;
mod catalog;
mod chaos;
#[path = "../../../../tests/simulation/clock.rs"]
mod clock;
mod cluster;
mod former_names;
mod leader;
mod memory;
mod model;
mod network;
mod once;
mod replica;
mod seeds;
mod session;
mod shutdown;
mod watch;
mod writes;

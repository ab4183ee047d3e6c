//! The client against scripted replicas: everything runs over a network inside the test and on paused time, so that
//! a test that takes ten seconds of the client's life takes none of ours, and repeats itself exactly.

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

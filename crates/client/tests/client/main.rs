//! Tests the client against scripted replicas, on an in-memory network and with paused time. A test that
//! spans ten seconds therefore runs at once, and is deterministic.

#![allow(clippy::unwrap_used)]

mod assertions;
mod at_most_once;
mod calls;
mod catalog_cache;
mod catalog_services;
mod chaos;
#[allow(dead_code)] // Only the simulation blocks its clock.
#[path = "../../../../tests/simulation/clock.rs"]
mod clock;
mod cluster;
mod fleet;
mod leader;
mod model;
mod replica;
mod seeds;
mod session;
mod shutdown;
mod slowness;
mod watch;
mod writes;

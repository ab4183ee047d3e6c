//! Running replicas in one process, over memory: what a group does as a whole.
//!
//! One program for all: each would compile openraft and the replica anew, a minute's work every time.
#![allow(clippy::unwrap_used, missing_docs)]

mod behind;
mod direct;
mod forward;
mod group;
mod harness;
mod ids;
mod leases;
mod members;
mod planning;
mod relocation;
mod timestamps;

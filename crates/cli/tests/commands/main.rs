//! Runs the real binary against real replicas, and checks its standard output, standard error and exit code.

#![allow(clippy::unwrap_used)]

mod auth;
mod bench;
mod catalog;
mod dev;
mod etcd;
mod house;
mod index;
mod input;
mod kubernetes;
mod leader;
mod listing;
mod load;
mod role;
#[cfg(target_os = "linux")]
mod run;
mod segment;
mod sessions;
mod snapshot;
mod status;
mod tls;
mod watch;
mod workers;
mod wrong;

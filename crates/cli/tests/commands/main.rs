//! Runs the real binary against real replicas, and checks its standard output, standard error and exit code.

#![allow(clippy::unwrap_used)]

mod auth;
mod backup_files;
mod bench;
mod catalog;
mod client_variables;
mod dev;
mod errors;
mod etcd;
mod incidents;
mod index;
mod input;
mod kubernetes;
mod leader;
mod listing;
mod load;
mod mock_worker;
mod operators;
mod pool;
mod role;
#[cfg(target_os = "linux")]
mod run;
mod segment;
mod sessions;
mod sick_workers;
mod signals;
mod snapshot;
mod status;
mod table;
mod test_cluster;
mod tls;
mod watch;
mod workers;

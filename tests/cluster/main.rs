//! Tests on clusters of real processes on loopback. They kill, pause and restart replicas, send them garbage,
//! and check what clients saw. They need no privileges. Tests that partition the network are in
//! `tests/faults`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod architectures;
mod backups;
mod balancer;
mod bulk;
mod catalog;
mod compaction;
mod crash;
mod damage;
mod detours;
mod directories;
mod disaster;
mod displaced_directory;
mod end_to_end;
mod fork;
mod heap;
mod hostile_etcd;
mod hostile_input;
mod invalid_startup;
mod item_moves;
mod large_responses;
mod leases;
mod locks;
mod members;
#[cfg(target_os = "linux")]
mod memory_holder;
mod open_files;
mod planned_changes;
mod pool_and_table;
mod pool_state;
mod pool_traffic;
mod proxy;
mod quota;
mod restart;
mod restore_mistakes;
mod revisions;
mod round_trips;
mod routes;
mod search;
mod secret;
mod support;
mod threads;
mod timestamps;
mod traffic;
mod upgrade;
mod worker_logs;
mod worker_process;
mod workers;

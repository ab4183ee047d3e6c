//! The top layer: [`handle::Replica`], its startup and status, and the server for its peers.

mod addresses;
mod assemble;
mod auth;
mod backups;
pub(crate) mod bootstrap;
mod certificates;
mod components;
mod disk_space;
pub(crate) mod handle;
mod health_status;
mod hooks;
mod inner;
mod leases;
mod lifecycle;
mod memory;
mod peer_server;
pub(crate) mod reports;
mod shared_limits;
mod start;
pub(crate) mod status;
mod term_writes;
mod traffic;
mod unequal_settings;
mod unready_log;
mod working_leader;

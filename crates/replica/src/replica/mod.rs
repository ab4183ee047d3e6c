//! The top layer: [`handle::Replica`], its startup and status, and the server for its peers.

mod addresses;
mod assemble;
mod auth;
mod backups;
pub(crate) mod bootstrap;
pub(crate) mod certificates;
mod components;
mod deprecated;
mod disk_space;
pub(crate) mod forwarding;
pub(crate) mod handle;
mod health_status;
mod inner;
pub(crate) mod leader_priority;
mod leases;
mod lifecycle;
mod memory;
mod peer_server;
pub(crate) mod recent_lead;
pub(crate) mod reports;
pub(crate) mod session_evidence;
mod start;
pub(crate) mod status;
mod term_writes;
mod traffic;
mod working_leader;

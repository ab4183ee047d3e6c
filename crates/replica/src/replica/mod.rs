//! The top layer: [`handle::Replica`], its startup and status, and the server for its peers.

mod assemble;
mod auth;
mod backups;
mod deprecated;
mod formation;
mod group;
pub(crate) mod handle;
mod peer_server;
pub(crate) mod reports;
mod shared;
mod start;
pub(crate) mod status;

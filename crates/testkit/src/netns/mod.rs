//! A virtual network with one namespace for each replica, all on one bridge, whose links can be cut.
//!
//! The bridge and the test's clients have a namespace of their own, so the machine's network is not touched.
//! Each host has one address and all ports to itself. Namespace names are unique to this process. Dropping a
//! [`Network`] removes its namespaces, and creating one removes those that a killed test left behind.
//!
//! Faults are packet filter rules in the receiver's namespace. A cut drops packets silently, like a broken
//! cable, and closes no connection. A rejection responds with a TCP reset, as a firewall may. Delay comes
//! from limiting bandwidth with [`Network::limit_bandwidth`], because many kernels lack the module for a
//! fixed delay.
//!
//! This module needs root, `ip` (iproute2), `iptables` and `nsenter`. [`unavailable`] checks for them.

mod cleanup;
mod cluster;
mod command;
mod formed;
mod network;
mod rule;

pub use cluster::{CLIENT_PORT, LIVENESS_PORT, NetnsCluster, NetnsConfig, PEER_PORT};
pub use formed::FormedCluster;
pub use network::{Network, unavailable};
pub use rule::{Location, Ports, Rule};

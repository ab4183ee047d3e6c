//! Tracks the replicas of the cluster and its leader.
//!
//! The client keeps a connection and a topology stream open to every known replica. A failover therefore
//! needs no new connection and no timer: requests on the broken connection fail at once, and wait for the
//! [`TopologyView`] that names the new leader. A replica gets no requests until its stream responds, because
//! they would queue behind the connection attempt.

mod backoff;
mod breaker;
mod connection;
mod demand;
mod ip_fallback;
mod leader_probe;
mod overdue;
mod pace;
mod path;
mod path_search;
mod redial;
mod report;
mod rotation;
mod state;
mod tracker;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_host::Network;
use tokio::task::{AbortHandle, JoinSet};

use connection::Successor;
pub(crate) use demand::Demand;
use ip_fallback::IpFallbackNetwork;
pub(crate) use leader_probe::LATE_THRESHOLD;
use path::keep_path;
pub use report::Leader;
pub(crate) use state::{Route, Topology, TopologyView, wait_until_closed};

/// The most addresses that are dialled at once, so that a hostile report cannot cause thousands of
/// connections. The rest are ignored.
const CONNECTIONS_MAX: usize = 32;

/// Keeps the connections to the replicas, and a path to the leader, until the client is closed.
pub(crate) async fn maintain_connections(topology: Arc<Topology>, inner: Arc<dyn Network>) {
    let network: Arc<dyn Network> = Arc::new(IpFallbackNetwork {
        topology: Arc::downgrade(&topology),
        inner,
    });
    let successor = Successor::default();
    tokio::select! {
        biased;
        () = dial_addresses(Arc::clone(&topology), Arc::clone(&network), &successor) => {}
        () = keep_path(&topology, &network, &successor) => {}
        () = topology.limit_seed_wait() => {}
    }
}

/// Keeps a connection to each of `topology.addresses_to_dial`, one task each, until the client is closed.
async fn dial_addresses(topology: Arc<Topology>, network: Arc<dyn Network>, successor: &Successor) {
    let mut addresses_to_dial = topology.addresses_to_dial.subscribe();
    let mut views = topology.watch_view();
    let mut tasks: JoinSet<()> = JoinSet::new();
    let mut running: BTreeMap<String, AbortHandle> = BTreeMap::new();
    loop {
        let mut addresses = addresses_to_dial.borrow_and_update().clone();
        if addresses.len() > CONNECTIONS_MAX {
            tracing::warn!(
                addresses = addresses.len(),
                "too many replica addresses; connecting to only {CONNECTIONS_MAX} of them"
            );
            addresses = addresses.into_iter().take(CONNECTIONS_MAX).collect();
        }
        let (retained, removed): (BTreeMap<_, _>, BTreeMap<_, _>) = running
            .into_iter()
            .partition(|(address, _)| addresses.contains(address));
        running = retained;
        for (address, task) in removed {
            task.abort();
            // Wait for the task to end, so that it cannot report the address again.
            while !task.is_finished() && tasks.join_next().await.is_some() {}
            topology.on_address_removed(&address);
        }
        for address in addresses {
            running.entry(address).or_insert_with_key(|address| {
                let (topology, network) = (Arc::clone(&topology), Arc::clone(&network));
                tasks.spawn(redial::keep_connected(
                    topology,
                    network,
                    successor.clone(),
                    Arc::from(address.as_str()),
                ))
            });
        }
        tokio::select! {
            biased;
            () = wait_until_closed(&mut views) => break,
            changed = addresses_to_dial.changed() => if changed.is_err() {
                break;
            },
        }
    }
    tasks.shutdown().await;
    // Release the connections now, because the application may keep handles of the closed client.
    for address in running.keys() {
        topology.on_address_removed(address);
    }
}

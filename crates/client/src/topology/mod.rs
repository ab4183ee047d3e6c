//! Tracks the replicas of the cluster and its leader.
//!
//! The client keeps a connection and a topology stream open to every known replica. A failover therefore
//! needs no new connection and no timer: requests on the broken connection fail at once, and wait for the
//! [`View`] that names the new leader. A replica gets no requests until its stream responds, because they
//! would queue behind the connection attempt.

mod backoff;
mod connection;
mod leader_probe;
mod locate;
mod report;
mod state;
mod tracker;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_host::Network;
use tokio::task::{AbortHandle, JoinSet};

pub(crate) use leader_probe::LATE_AFTER;
use locate::IpFallbackNetwork;
pub use report::Leader;
pub(crate) use state::{Route, Topology, View, closed};

/// The most addresses that are dialled at once, so that a hostile report cannot cause thousands of
/// connections. The rest are ignored.
const CONNECTIONS_MAX: usize = 32;

/// Keeps a connection to each address in `topology.wanted`, one task each, until the topology is closed.
pub(crate) async fn maintain_connections(topology: Arc<Topology>, network: Arc<dyn Network>) {
    let network: Arc<dyn Network> = Arc::new(IpFallbackNetwork {
        topology: Arc::downgrade(&topology),
        inner: network,
    });
    let mut wanted = topology.wanted.subscribe();
    let mut views = topology.views();
    let mut tasks: JoinSet<()> = JoinSet::new();
    let mut running: BTreeMap<String, AbortHandle> = BTreeMap::new();
    loop {
        let mut addresses = wanted.borrow_and_update().clone();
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
            topology.on_dropped(&address);
        }
        for address in addresses {
            running.entry(address).or_insert_with_key(|address| {
                let (topology, network) = (Arc::clone(&topology), Arc::clone(&network));
                tasks.spawn(connection::maintain(
                    topology,
                    network,
                    Arc::from(address.as_str()),
                ))
            });
        }
        tokio::select! {
            biased;
            () = closed(&mut views) => break,
            changed = wanted.changed() => if changed.is_err() {
                break;
            },
        }
    }
    tasks.shutdown().await;
    // Release the connections now, because the application may keep handles of the closed client.
    for address in running.keys() {
        topology.on_dropped(address);
    }
}

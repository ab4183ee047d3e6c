//! A connection to one replica at a time, which moves to the next replica after a failure.
//!
//! Channels connect eagerly, so a dead replica is noticed before a request is sent to it. There is no need to
//! find the leader, because every replica serves requests.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::{Network, channel_endpoint, connect};
use tonic::transport::Channel;

/// A live replica accepts a connection within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const REDIAL_DELAY: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(super) struct Seeds {
    pub(super) addresses: Vec<String>,
    pub(super) network: Arc<dyn Network>,
}

pub(super) struct Connection {
    seeds: Seeds,
    replica_index: usize,
    channel: Option<Channel>,
}

impl Connection {
    /// Starts with the replica at `replica_index`, modulo the number of replicas.
    pub(super) fn new(seeds: &Seeds, replica_index: usize) -> Self {
        Self {
            seeds: seeds.clone(),
            replica_index,
            channel: None,
        }
    }

    /// Returns the channel, connecting if necessary, or `None` if the current replica is unreachable.
    pub(super) async fn channel(&mut self) -> Option<Channel> {
        if self.channel.is_none() {
            let addresses = &self.seeds.addresses;
            let endpoint =
                channel_endpoint(&addresses[self.replica_index % addresses.len()], CONNECT_TIMEOUT).ok()?;
            match connect(&endpoint, Arc::clone(&self.seeds.network)).await {
                Ok(channel) => self.channel = Some(channel),
                Err(_) => {
                    self.switch_replica();
                    tokio::time::sleep(REDIAL_DELAY).await;
                }
            }
        }
        self.channel.clone()
    }

    /// Drops the connection, so that the next call goes to the next replica.
    pub(super) fn switch_replica(&mut self) {
        self.channel = None;
        self.replica_index += 1;
    }
}

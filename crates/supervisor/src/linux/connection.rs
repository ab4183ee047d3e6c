//! Holds the supervisor's client, and replaces it only when the seeds lead to another cluster.
//!
//! The client knows what a new one would lack: the current members, a token, and the last valid TLS files. But it
//! is bound to one cluster id, and a restore changes that id.

use std::cell::RefCell;
use std::time::Duration;

use quorate_client::Client;
use tokio::time::{Instant, sleep};

use super::known_cluster::{KnownCluster, STALE_DNS_MAX};
use crate::settings::{ClientFactory, Error};

const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
/// The pause while the seeds lead to the cluster in use, or the files of a new client are invalid.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    connect: ClientFactory,
    client: RefCell<Client>,
}

fn member_addresses(client: &Client) -> Vec<String> {
    let members = client.members().into_iter();
    members.map(|member| member.client_address).collect()
}

impl Connection {
    /// Fails if the connection settings are invalid.
    pub(super) fn new(connect: ClientFactory) -> Result<Self, Error> {
        let client = RefCell::new(connect().map_err(Error::Setup)?);
        Ok(Self { connect, client })
    }

    pub(super) fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    /// Returns once the seeds have led to another cluster, which [`Self::client`] then uses. Cancel-safe.
    pub(super) async fn follow_seeds(&self) {
        let current = self.client();
        let mut known_cluster = KnownCluster::new(member_addresses(&current));
        loop {
            sleep(SEARCH_INTERVAL).await;
            let probe = match (self.connect)() {
                Ok(probe) => probe,
                Err(error) => {
                    tracing::warn!("cannot look for a restored cluster: {error}");
                    sleep(SEARCH_PAUSE).await;
                    continue;
                }
            };
            let Ok(leader) = probe.ready().await else { continue };
            if current
                .cluster_id()
                .is_none_or(|id| probe.cluster_id() == Some(id))
            {
                drop(probe);
                sleep(SEARCH_PAUSE).await;
            } else if known_cluster.accepts(&member_addresses(&probe), Instant::now()) {
                tracing::warn!(
                    leader = leader.address,
                    "the seeds lead to another cluster; using it"
                );
                self.client.replace(probe);
                return;
            } else {
                tracing::warn!(
                    leader = leader.address,
                    "a seed leads to a cluster with other members; using it only if that lasts {STALE_DNS_MAX:?}"
                );
            }
        }
    }
}

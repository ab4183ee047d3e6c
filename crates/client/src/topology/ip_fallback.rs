//! Connects to a replica whose host name resolves to a stale address, as after a pod is replaced.
//!
//! The name is always dialled first. If that does not succeed soon, a connected replica is asked for the IP
//! address that it uses for the unreachable replica. TLS still verifies the name, and the topology stream
//! still identifies the cluster and the node.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_api::v1;
use quorate_host::{BoxFuture, Listener, Network, Stream, entropy};
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataMap;

use super::state::Topology;

/// A `WatchTopology` response header, `HOST:PORT=IP`, repeated for each other member that has a host name.
const MEMBER_IP_HEADER: &str = "quorate-member-ip";
/// How long the host name is dialled before a replica is asked. A failover is over by then, so the requests
/// for IP addresses do not slow a failover down.
const FALLBACK_DELAY: Duration = Duration::from_millis(100);
const FALLBACK_TIMEOUT: Duration = Duration::from_millis(500);

impl Topology {
    /// Records, from the headers of a topology stream, whether the replicas report IP addresses.
    pub(super) fn on_headers(&self, headers: &MetadataMap) {
        self.replicas_report_ips
            .fetch_or(headers.contains_key(MEMBER_IP_HEADER), Ordering::Relaxed);
    }

    /// Whether `address` is a member's host name, and a connected replica may know its IP address.
    fn may_look_up_ip(&self, address: &str) -> bool {
        self.replicas_report_ips.load(Ordering::Relaxed)
            && address.parse::<SocketAddr>().is_err()
            && !self.is_disconnected()
            && self
                .members()
                .iter()
                .any(|member| member.client_address == address)
    }

    /// Asks one replica after another, because one may be stopping, or may have just started.
    async fn look_up_ip(&self, address: &str) -> Option<SocketAddr> {
        let view = Arc::clone(&self.views.borrow());
        let (later, first) = view
            .routes
            .split_at_checked(entropy::random_index(view.routes.len()))?;
        for route in first.iter().chain(later) {
            let mut client = v1::cluster_client::ClusterClient::new(route.transport.clone());
            let opening = client.watch_topology(v1::WatchTopologyRequest::default());
            if let Ok(Ok(response)) = timeout(FALLBACK_TIMEOUT, opening).await
                && let Some(found) = find_ip(response.metadata(), address)
            {
                return Some(found);
            }
        }
        None
    }
}

fn find_ip(headers: &MetadataMap, address: &str) -> Option<SocketAddr> {
    let port = address.rsplit_once(':')?.1.parse().ok()?;
    headers.get_all(MEMBER_IP_HEADER).iter().find_map(|value| {
        let ip = value.to_str().ok()?.strip_prefix(address)?.strip_prefix('=')?;
        Some(SocketAddr::new(ip.parse().ok()?, port))
    })
}

/// A network that falls back on the IP addresses that replicas report.
pub(super) struct IpFallbackNetwork {
    /// Weak, because the topology owns the channels that dial through this.
    pub(super) topology: Weak<Topology>,
    pub(super) inner: Arc<dyn Network>,
}

impl IpFallbackNetwork {
    async fn dial_ip(&self, address: &str) -> Option<Stream> {
        sleep(FALLBACK_DELAY).await;
        let found = self.topology.upgrade()?.look_up_ip(address).await?;
        // Dial the IP address `found`; TLS verifies the host name in `address`.
        let dialling = self.inner.dial_place(found, address);
        timeout(FALLBACK_TIMEOUT, dialling).await.ok()?.ok()
    }
}

impl Network for IpFallbackNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let mut by_name = self.inner.dial(address);
        if !self
            .topology
            .upgrade()
            .is_some_and(|topology| topology.may_look_up_ip(address))
        {
            return by_name;
        }
        let mut by_ip = Box::pin(self.dial_ip(address));
        Box::pin(async move {
            tokio::select! {
                biased;
                dialled = &mut by_name => match dialled {
                    Ok(stream) => Ok(stream),
                    Err(error) => by_ip.await.ok_or(error),
                },
                dialled = &mut by_ip => match dialled {
                    Some(stream) => Ok(stream),
                    None => by_name.await,
                },
            }
        })
    }

    fn dial_place<'a>(&'a self, address: SocketAddr, name: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        self.inner.dial_place(address, name)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_header_of_the_same_address_counts() {
        let mut headers = MetadataMap::new();
        for value in [
            "a:12=10.0.0.9",
            "a:1=10.0.0.1",
            "b:1=fd00::2",
            "c:1=elsewhere",
            "d:1",
        ] {
            headers.append(MEMBER_IP_HEADER, value.parse().unwrap());
        }
        let found = ["a:1", "b:1", "c:1", "d:1", "e:1"].map(|address| find_ip(&headers, address));
        let want = [Some("10.0.0.1:1"), Some("[fd00::2]:1"), None, None, None];
        assert_eq!(found, want.map(|want| want.map(|text| text.parse().unwrap())));
    }
}

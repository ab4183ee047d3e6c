//! The IP addresses of peers whose host names resolve wrongly, as when DNS caches a pod's old address.
//!
//! A *hint* is an unverified address, such as the source of a peer's connection, which may belong to a proxy
//! or a NAT gateway. Only the liveness link dials hints. An address is *verified* while that link is up: the
//! peer has sent its cluster and node id from there, and with TLS a certificate for its host name. All other
//! connections then use that address.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use parking_lot::{Mutex, MutexGuard};
use quorate_host::{BoxFuture, Listener, Network, Stream};
use quorate_types::{Member, NodeId};
use tokio::time::{Instant, timeout};

/// A hint that is not repeated expires after this, which gives a joining replica time to save its identity.
const HINT_TTL: Duration = Duration::from_secs(10);
const HINTS_MAX: usize = 64;
/// If a verified address has not accepted a connection after this, the host name is tried as well.
const HEAD_START: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(crate) struct PeerIps(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Newest first, each with the time at which it was last reported.
    hints: Vec<(NodeId, IpAddr, Instant)>,
    verified: BTreeMap<NodeId, (Member, SocketAddr)>,
}

impl PeerIps {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(crate) fn add_hint(&self, node: NodeId, ip: IpAddr) {
        let hints = &mut self.state().hints;
        hints.retain(|(other, at, _)| (*other, *at) != (node, ip));
        hints.insert(0, (node, ip, Instant::now()));
        hints.truncate(HINTS_MAX);
    }

    /// The hinted addresses of the liveness port of `member`, newest first. A member that is listed by IP
    /// address is dialled only there.
    pub(crate) fn hints(&self, member: &Member) -> Vec<SocketAddr> {
        let Some((_, port)) = host_name(&member.liveness_address) else {
            return Vec::new();
        };
        let state = self.state();
        let hints = state.hints.iter();
        hints
            .filter(|(node, _, hinted_at)| *node == member.node && hinted_at.elapsed() < HINT_TTL)
            .map(|(_, ip, _)| SocketAddr::new(*ip, port))
            .collect()
    }

    /// Records that the liveness link to `member` is up at `address`, until the guard is dropped.
    pub(crate) fn mark_verified(&self, member: &Member, address: SocketAddr) -> VerifiedGuard<'_> {
        if host_name(&member.liveness_address).is_some() {
            self.state()
                .verified
                .insert(member.node, (member.clone(), address));
        }
        VerifiedGuard {
            peer_ips: self,
            node: member.node,
        }
    }

    pub(crate) fn verified_ips(&self) -> Vec<(NodeId, IpAddr)> {
        let state = self.state();
        let verified = state.verified.iter();
        verified.map(|(node, (_, link))| (*node, link.ip())).collect()
    }

    /// Resolves a member's peer or client address, if it is on the same host as its liveness address.
    pub(crate) fn verified_address(&self, address: &str) -> Option<SocketAddr> {
        let (host, port) = host_name(address)?;
        let state = self.state();
        let (_, link) = state.verified.values().find(|(member, _)| {
            (member.peer_address == address || member.client_address == address)
                && host_name(&member.liveness_address).is_some_and(|(link_host, _)| link_host == host)
        })?;
        let mut found = *link;
        found.set_port(port);
        Some(found)
    }

    pub(crate) fn wrap_network(self: &Arc<Self>, inner: Arc<dyn Network>) -> Arc<dyn Network> {
        let peer_ips = Arc::clone(self);
        Arc::new(VerifiedFirstNetwork { peer_ips, inner })
    }
}

/// The host and port of `address`, unless the host is an IP address.
pub(crate) fn host_name(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let is_name = address.parse::<SocketAddr>().is_err();
    is_name.then_some((host, port.parse().ok()?))
}

pub(crate) struct VerifiedGuard<'a> {
    peer_ips: &'a PeerIps,
    node: NodeId,
}

impl Drop for VerifiedGuard<'_> {
    fn drop(&mut self) {
        self.peer_ips.state().verified.remove(&self.node);
    }
}

struct VerifiedFirstNetwork {
    peer_ips: Arc<PeerIps>,
    inner: Arc<dyn Network>,
}

impl Network for VerifiedFirstNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let Some(verified) = self.peer_ips.verified_address(address) else {
            return self.inner.dial(address);
        };
        Box::pin(async move {
            let mut direct = self.inner.dial_place(verified, address);
            let early = timeout(HEAD_START, &mut direct).await;
            match early {
                Ok(Ok(stream)) => Ok(stream),
                // Only the liveness port is known to be open at that address.
                Ok(Err(_)) => self.inner.dial(address).await,
                Err(_) => Ok(select_ok([direct, self.inner.dial(address)]).await?.0),
            }
        })
    }

    /// Dials a resolved address; `name` is the host name for TLS verification.
    fn dial_place<'a>(
        &'a self,
        socket_address: SocketAddr,
        name: &'a str,
    ) -> BoxFuture<'a, io::Result<Stream>> {
        self.inner.dial_place(socket_address, name)
    }

    /// Checks only whether anything listens at the address.
    fn knock(&self, socket_address: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        self.inner.knock(socket_address)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(host: &str) -> Member {
        Member {
            node: NodeId(2),
            peer_address: format!("{host}:2380"),
            liveness_address: format!("{host}:2382"),
            client_address: "public:2379".to_owned(),
            ..Member::default()
        }
    }

    fn at(last: u8, port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], port))
    }

    #[tokio::test(start_paused = true)]
    async fn hints_are_for_host_names_and_expire_unless_repeated() {
        let peer_ips = PeerIps::default();
        for (node, last) in [(2, 1), (3, 9), (2, 2)] {
            peer_ips.add_hint(NodeId(node), at(last, 0).ip());
        }
        assert_eq!(peer_ips.hints(&member("b")), [at(2, 2382), at(1, 2382)]);
        for literal in ["10.0.0.7", "[fd00::7]"] {
            assert!(peer_ips.hints(&member(literal)).is_empty(), "{literal}");
        }
        assert_eq!(peer_ips.verified_address("b:2380"), None, "only a hint");
        tokio::time::advance(HINT_TTL).await;
        peer_ips.add_hint(NodeId(2), at(1, 0).ip());
        assert_eq!(peer_ips.hints(&member("b")), [at(1, 2382)]);
    }

    #[test]
    fn a_link_verifies_the_members_own_addresses_on_its_host_while_it_is_up() {
        let peer_ips = PeerIps::default();
        let link = peer_ips.mark_verified(&member("b"), at(5, 2382));
        assert_eq!(peer_ips.verified_address("b:2380"), Some(at(5, 2380)));
        assert_eq!(peer_ips.verified_address("b:3380"), None, "another member's port");
        assert_eq!(peer_ips.verified_address("public:2379"), None, "another host");
        drop(link);
        assert_eq!(peer_ips.verified_address("b:2380"), None);
    }
}

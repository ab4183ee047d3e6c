//! Opens the ports of a replica. The liveness port comes first: peers take it as proof that the process is alive.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_host::{Listener, Network};
use quorate_replica::Listed;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Port, StartError};

/// The helper process of a killed `quorate serve` holds its ports briefly, and a restart may come sooner.
const PREDECESSOR_ENDS_WITHIN: Duration = Duration::from_secs(1);
const TRY_EVERY: Duration = Duration::from_millis(10);
/// A slow DNS server must not delay the start.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);
const ANY_IPV4: &str = "0.0.0.0";
const ANY_IPV6: &str = "[::]";

/// The listeners of one replica.
pub(crate) struct Bound {
    pub(crate) liveness: Listener,
    pub(crate) peers: Listener,
    pub(crate) clients: Listener,
    pub(crate) http: Option<Listener>,
}

/// Opens the ports of `entry` on the host `bind`, and the HTTP address. The peer and liveness ports go through `replicas`.
/// No `bind`, or an HTTP address without a host, means all interfaces.
pub(crate) async fn listen(
    replicas: &dyn Network,
    network: &dyn Network,
    bind: Option<&str>,
    entry: &Listed,
    http: Option<&str>,
) -> Result<Bound, StartError> {
    let on = |host: &str, address: &str| format!("{}:{}", bracketed(host), port(address));
    let open_liveness = |host| bound(replicas, Port::Liveness, on(host, &entry.liveness_address));
    let (host, liveness) = match bind {
        Some(host) => (host, open_liveness(host).await?),
        None if is_ipv4(network, entry).await => (ANY_IPV4, open_liveness(ANY_IPV4).await?),
        None => match open_liveness(ANY_IPV6).await {
            Ok(listener) => (ANY_IPV6, listener),
            // The kernel has no IPv6. A port in use is an error in both families.
            Err(StartError::Listen { cause, .. }) if cause.kind() != io::ErrorKind::AddrInUse => {
                (ANY_IPV4, open_liveness(ANY_IPV4).await?)
            }
            Err(error) => return Err(error),
        },
    };
    let is_listed_as_ipv6 = entry.peer_address.starts_with('[');
    if host == ANY_IPV4 && is_listed_as_ipv6 {
        tracing::warn!(
            address = entry.peer_address,
            "this replica is listed with an IPv6 address but listens on IPv4 only; set bind to ::"
        );
    }
    let peers = bound(replicas, Port::Peers, on(host, &entry.peer_address)).await?;
    let clients = bound(network, Port::Clients, on(host, &entry.client_address)).await?;
    let any = if host.contains(':') { ANY_IPV6 } else { ANY_IPV4 };
    let http = match http {
        Some(address) if address.starts_with(':') => {
            Some(bound(network, Port::Http, on(any, address)).await?)
        }
        Some(address) => Some(bound(network, Port::Http, address.to_owned()).await?),
        None => None,
    };
    Ok(Bound {
        liveness,
        peers,
        clients,
        http,
    })
}

/// Whether all addresses of `entry` are known to be reachable over IPv4. A name may not resolve yet: a new pod's does not.
async fn is_ipv4(network: &dyn Network, entry: &Listed) -> bool {
    for address in [
        &entry.liveness_address,
        &entry.peer_address,
        &entry.client_address,
    ] {
        match timeout(RESOLVE_TIMEOUT, network.resolve(address)).await {
            Ok(Ok(resolved)) if resolved.iter().any(SocketAddr::is_ipv4) => {}
            _ => return false,
        }
    }
    true
}

async fn bound(network: &dyn Network, what: Port, address: String) -> Result<Listener, StartError> {
    let began = Instant::now();
    loop {
        match network.listen(&address).await {
            Ok(listener) => return Ok(listener),
            Err(cause)
                if cause.kind() == io::ErrorKind::AddrInUse && began.elapsed() < PREDECESSOR_ENDS_WITHIN =>
            {
                sleep(TRY_EVERY).await;
            }
            Err(cause) => return Err(StartError::Listen { what, address, cause }),
        }
    }
}

/// The port of a checked `host:port`.
pub(crate) fn port(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(_, port)| port)
}

/// Puts an IPv6 host in brackets.
fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use quorate_host::{BoxFuture, Stream, Tcp};
    use quorate_types::MemberName;

    use super::*;

    /// Resolves a few fixed names, and records the addresses that it listens on.
    struct Recorder {
        has_ipv6: bool,
        addresses: Mutex<Vec<String>>,
    }

    impl Network for Recorder {
        fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            let found = match address.split(':').next() {
                Some("v4") => vec!["10.0.0.1:1"],
                Some("v6") => vec!["[fd00::1]:1"],
                Some("both") => vec!["[fd00::1]:1", "10.0.0.1:1"],
                _ => vec![address],
            };
            let parse = |text: &str| text.parse().map_err(io::Error::other);
            Box::pin(async move { found.into_iter().map(parse).collect() })
        }

        fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
            unreachable!("listening dials nothing")
        }

        fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
            if address.starts_with('[') && !self.has_ipv6 {
                return Box::pin(async { Err(io::ErrorKind::Unsupported.into()) });
            }
            self.addresses.lock().unwrap().push(address.to_owned());
            Tcp.listen("127.0.0.1:0")
        }
    }

    #[tokio::test]
    async fn the_default_bind_address_follows_the_listed_address() {
        // Listed host, bind, whether the kernel has IPv6, then the hosts of the three ports and of HTTP.
        let cases = [
            ("10.0.0.1", None, true, "0.0.0.0", "0.0.0.0"),
            ("v4", None, true, "0.0.0.0", "0.0.0.0"),
            ("both", None, true, "0.0.0.0", "0.0.0.0"),
            ("[::1]", None, true, "[::]", "[::]"),
            ("v6", None, true, "[::]", "[::]"),
            ("unresolved", None, true, "[::]", "[::]"),
            ("unresolved", None, false, "0.0.0.0", "0.0.0.0"),
            ("v6", Some("0.0.0.0"), true, "0.0.0.0", "0.0.0.0"),
            ("v4", Some("127.0.0.1"), true, "127.0.0.1", "0.0.0.0"),
            ("v6", Some("::1"), true, "[::1]", "[::]"),
        ];
        for (listed, bind, has_ipv6, host, http) in cases {
            let entry = Listed {
                name: MemberName::new("a").unwrap(),
                liveness_address: format!("{listed}:1"),
                peer_address: format!("{listed}:2"),
                client_address: format!("{listed}:3"),
            };
            let addresses = Mutex::default();
            let network = Recorder { has_ipv6, addresses };
            listen(&network, &network, bind, &entry, Some(":4"))
                .await
                .unwrap();
            assert_eq!(
                network.addresses.into_inner().unwrap().join(" "),
                format!("{host}:1 {host}:2 {host}:3 {http}:4"),
                "{listed} {bind:?}"
            );
        }
    }

    #[test]
    fn hosts_and_ports() {
        for (host, want) in [
            ("0.0.0.0", "0.0.0.0"),
            ("::", "[::]"),
            ("[::1]", "[::1]"),
            ("a.b", "a.b"),
        ] {
            assert_eq!(bracketed(host), want);
        }
        for (address, want) in [("a:2379", "2379"), ("[::1]:1", "1")] {
            assert_eq!(port(address), want);
        }
    }
}

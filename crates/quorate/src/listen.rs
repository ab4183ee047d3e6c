//! Opens the ports of a replica. The liveness port opens first: peers keep a connection to it, and detect a
//! crash when that connection closes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use quorate_host::{BoxFuture, Listen, Listener, Network, Stream, incoming};
use quorate_replica::{Listeners, MemberConfig};
use quorate_types::{Member, MemberName};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Port, StartError};
use crate::tls::LoadedTls;

/// A killed replica holds its ports until the kernel has freed its memory, and a restart may come sooner.
const BIND_RETRY_TIMEOUT: Duration = Duration::from_secs(1);
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// A slow DNS server must not delay the start.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);
const ANY_IPV4: &str = "0.0.0.0";
const ANY_IPV6: &str = "[::]";

/// Local addresses, each `host:port`, or `:port` for all interfaces. If there are none for peers or for
/// clients, the port from this replica's entry in the member list is opened on [`Self::host`].
#[derive(Clone, Default)]
pub(crate) struct ListenAddresses {
    pub(crate) bind: Option<String>,
    pub(crate) peers: Vec<String>,
    pub(crate) clients: Vec<String>,
    pub(crate) plaintext_clients: Vec<String>,
    pub(crate) is_client_port_closed: bool,
    pub(crate) operators: Option<String>,
    pub(crate) http: Vec<String>,
    /// Whether `:port` in `http` means the host of the other ports, as it does in `operators`.
    pub(crate) http_follows_bind: bool,
}

impl ListenAddresses {
    /// Whether other hosts can reach the peer port or the liveness port.
    pub(crate) fn is_peer_port_on_network(&self, config: &MemberConfig) -> bool {
        is_any_on_network(&[self.peer_addresses(config), self.liveness_addresses(config)].concat())
    }

    /// Whether other hosts can reach the client port.
    pub(crate) fn is_client_port_on_network(&self, config: &MemberConfig) -> bool {
        is_any_on_network(&self.client_addresses(config).concat())
    }

    /// Whether other hosts can reach an address for clients that never requires TLS.
    pub(crate) fn is_plaintext_on_network(&self, config: &MemberConfig) -> bool {
        let [_, plaintext] = self.client_addresses(config);
        is_any_on_network(&plaintext)
    }

    /// Whether other hosts can reach the address for operators.
    pub(crate) fn is_operator_port_on_network(&self, config: &MemberConfig) -> bool {
        is_any_on_network(&self.operator_addresses(config))
    }

    /// The local host for a `listed` address: `bind`, or else the listed host if that is loopback. Empty for all interfaces.
    fn host(&self, listed: &str) -> String {
        let host = self
            .bind
            .clone()
            .or_else(|| Some(loopback_ip(listed)?.to_string()));
        bracketed(&host.unwrap_or_default())
    }

    fn listed_port(&self, listed: &str) -> Vec<String> {
        vec![format!("{}:{}", self.host(listed), port(listed))]
    }

    fn peer_addresses(&self, config: &MemberConfig) -> Vec<String> {
        match self.peers[..] {
            [] => self.listed_port(&config.peer_address),
            _ => self.peers.clone(),
        }
    }

    fn liveness_addresses(&self, config: &MemberConfig) -> Vec<String> {
        match self.peers[..] {
            [] => self.listed_port(&config.liveness_address),
            _ => with_port(&self.peers, port(&config.liveness_address)),
        }
    }

    /// Those that use the files of TLS, if there are any, and those that never do.
    fn client_addresses(&self, config: &MemberConfig) -> [Vec<String>; 2] {
        if self.is_client_port_closed {
            [Vec::new(), Vec::new()]
        } else if self.states_client_addresses() {
            [self.clients.clone(), self.plaintext_clients.clone()]
        } else {
            [self.listed_port(&config.client_address), Vec::new()]
        }
    }

    fn states_client_addresses(&self) -> bool {
        !self.clients.is_empty() || !self.plaintext_clients.is_empty()
    }

    fn operator_addresses(&self, config: &MemberConfig) -> Vec<String> {
        Vec::from_iter(
            self.operators
                .iter()
                .map(|address| self.beside_client_port(address, config)),
        )
    }

    fn http_addresses(&self, config: &MemberConfig) -> Vec<String> {
        match self.http_follows_bind {
            true => Vec::from_iter(
                self.http
                    .iter()
                    .map(|address| self.beside_client_port(address, config)),
            ),
            false => self.http.clone(),
        }
    }

    /// Gives `:port` the host of the client port.
    fn beside_client_port(&self, address: &str, config: &MemberConfig) -> String {
        // With stated addresses, as in etcd's flags, the listed one does not tell where the replica listens.
        let has_host = self.bind.is_some() || !self.states_client_addresses();
        match address.starts_with(':') && has_host {
            true => format!("{}{address}", self.host(&config.client_address)),
            false => address.to_owned(),
        }
    }
}

/// No name is resolved, because that may change: every name but `localhost` counts as being on a network.
fn loopback_ip(address: &str) -> Option<IpAddr> {
    let (host, _) = address.rsplit_once(':')?;
    if host.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    let ip: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
    Some(ip.to_canonical()).filter(IpAddr::is_loopback)
}

fn is_any_on_network(addresses: &[String]) -> bool {
    addresses.iter().any(|address| loopback_ip(address).is_none())
}

pub(crate) struct OpenPorts {
    pub(crate) replica: Listeners,
    pub(crate) clients: Listener,
    pub(crate) operators: Option<Listener>,
    /// Whether other hosts can reach a client port that serves every method.
    pub(crate) is_exposed: bool,
    pub(crate) http: Option<Listener>,
    /// The channel for passing the replica's view of the membership to [`stored_liveness_port`].
    pub(crate) members: oneshot::Sender<watch::Receiver<Vec<Member>>>,
}

type Connections = BoxStream<'static, io::Result<Stream>>;

/// Opens all ports. The peer and liveness ports go through `peer_network`.
pub(crate) async fn listen(
    peer_network: &Arc<dyn Network>,
    network: &dyn Network,
    tls: &LoadedTls,
    addresses: &ListenAddresses,
    config: &MemberConfig,
) -> Result<OpenPorts, StartError> {
    let bind = addresses.bind.as_deref().map(bracketed);
    let wildcard = match &bind {
        Some(host) if host.contains(':') => ANY_IPV6,
        Some(_) => ANY_IPV4,
        None if is_ipv4(network, config).await => ANY_IPV4,
        None => ANY_IPV6,
    };
    if bind.as_deref() == Some(ANY_IPV4) && config.peer_address.starts_with('[') {
        tracing::warn!(
            address = config.peer_address,
            "this replica is listed with an IPv6 address but listens on IPv4 only; set bind to ::"
        );
    }

    let peers = addresses.peer_addresses(config);
    let (members, membership) = oneshot::channel();
    let replica = if config.liveness_address == config.peer_address {
        let listeners = open(&**peer_network, Port::Peers, &peers, wildcard).await?;
        let stored = stored_liveness_port(
            Arc::clone(peer_network),
            config.name.clone(),
            peers,
            wildcard,
            membership,
        );
        let stored = stream::once(stored).flatten().boxed();
        Listeners::shared(Listener::new(MergedListener::new(listeners, Some(stored))))
    } else {
        let liveness = addresses.liveness_addresses(config);
        Listeners {
            liveness: merge(open(&**peer_network, Port::Liveness, &liveness, wildcard).await?),
            peer: merge(open(&**peer_network, Port::Peers, &peers, wildcard).await?),
        }
    };

    let [clients, plaintext] = addresses.client_addresses(config);
    let clients = open(network, Port::Clients, &clients, wildcard).await?;
    let with_tls = |listener| tls.client_listener(listener);
    let mut clients = Vec::from_iter(clients.into_iter().map(with_tls));
    let plaintext = open(network, Port::Clients, &plaintext, wildcard).await?;
    clients.extend(
        plaintext
            .into_iter()
            .map(|listener| tls.listener_without_files(listener)),
    );
    let operators = open(
        network,
        Port::Clients,
        &addresses.operator_addresses(config),
        wildcard,
    )
    .await?;
    let operators = (!operators.is_empty()).then(|| tls.client_listener(merge(operators)));
    let http = open(network, Port::Http, &addresses.http_addresses(config), wildcard).await?;
    Ok(OpenPorts {
        replica,
        is_exposed: operators.is_none() && addresses.is_client_port_on_network(config),
        clients: merge(clients),
        operators,
        http: (!http.is_empty()).then(|| merge(http)),
        members,
    })
}

/// Listens on each address. An address of the form `:port` gets `wildcard` as its host.
async fn open(
    network: &dyn Network,
    purpose: Port,
    addresses: &[String],
    wildcard: &str,
) -> Result<Vec<Listener>, StartError> {
    let mut listeners = Vec::new();
    for address in addresses {
        let host = if address.starts_with(':') { wildcard } else { "" };
        let listener = match bind_with_retry(network, purpose, format!("{host}{address}")).await {
            // Fall back to IPv4 if the kernel has no IPv6. That would not help if the port is in use.
            Err(StartError::Listen { cause, .. })
                if host == ANY_IPV6 && cause.kind() != io::ErrorKind::AddrInUse =>
            {
                bind_with_retry(network, purpose, format!("{ANY_IPV4}{address}")).await
            }
            bound => bound,
        };
        listeners.push(listener?);
    }
    Ok(listeners)
}

/// Opens a separate liveness port if the stored membership lists one for this replica, although the
/// configuration shares the peer port. Peers dial the stored address, not the configured one.
async fn stored_liveness_port(
    network: Arc<dyn Network>,
    name: MemberName,
    peers: Vec<String>,
    wildcard: &'static str,
    membership: oneshot::Receiver<watch::Receiver<Vec<Member>>>,
) -> Connections {
    let Ok(mut members) = membership.await else {
        return stream::empty().boxed();
    };
    let is_separate =
        |member: &&Member| member.name == name && member.liveness_address != member.peer_address;
    let addresses = loop {
        let own = members.borrow_and_update().iter().find(is_separate).cloned();
        if let Some(own) = own {
            break with_port(&peers, port(&own.liveness_address));
        }
        if members.changed().await.is_err() {
            return stream::empty().boxed();
        }
    };
    match open(&*network, Port::Liveness, &addresses, wildcard).await {
        Ok(listeners) => MergedListener::new(listeners, None).connections,
        Err(error) => {
            tracing::warn!(%error, "cannot open the liveness port of the stored membership; failover is slower");
            stream::empty().boxed()
        }
    }
}

fn with_port(addresses: &[String], port: &str) -> Vec<String> {
    let hosts = addresses.iter().filter_map(|address| address.rsplit_once(':'));
    let mut addresses: Vec<_> = hosts.map(|(host, _)| format!("{host}:{port}")).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

fn merge(mut listeners: Vec<Listener>) -> Listener {
    match listeners.len() {
        0 => Listener::new(MergedListener::new(listeners, Some(stream::pending().boxed()))),
        1 => listeners.remove(0),
        _ => Listener::new(MergedListener::new(listeners, None)),
    }
}

/// Several listeners merged into one, which reports the address of the first.
struct MergedListener {
    connections: Connections,
    address: Option<String>,
}

impl MergedListener {
    fn new(listeners: Vec<Listener>, extra: Option<Connections>) -> Self {
        let address = listeners.first().and_then(|first| first.local_address().ok());
        let streams = listeners.into_iter().map(|listener| incoming(listener).boxed());
        Self {
            connections: stream::select_all(streams.chain(extra)).boxed(),
            address,
        }
    }
}

impl Listen for MergedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let accepted = self.connections.next().await;
            accepted.unwrap_or_else(|| Err(io::ErrorKind::NotConnected.into()))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        let address = self.address.clone();
        address.ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }
}

/// Whether all addresses of `config` are known to be reachable over IPv4. A host name, such as a new pod's,
/// may not resolve yet.
async fn is_ipv4(network: &dyn Network, config: &MemberConfig) -> bool {
    for address in [
        &config.liveness_address,
        &config.peer_address,
        &config.client_address,
    ] {
        match timeout(RESOLVE_TIMEOUT, network.resolve(address)).await {
            Ok(Ok(resolved)) if resolved.iter().any(SocketAddr::is_ipv4) => {}
            _ => return false,
        }
    }
    true
}

async fn bind_with_retry(
    network: &dyn Network,
    purpose: Port,
    address: String,
) -> Result<Listener, StartError> {
    let started = Instant::now();
    loop {
        match network.listen(&address).await {
            Ok(listener) => return Ok(listener),
            Err(cause)
                if cause.kind() == io::ErrorKind::AddrInUse && started.elapsed() < BIND_RETRY_TIMEOUT =>
            {
                sleep(BIND_RETRY_INTERVAL).await;
            }
            Err(cause) => {
                return Err(StartError::Listen {
                    what: purpose,
                    address,
                    cause,
                });
            }
        }
    }
}

pub(crate) fn port(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(_, port)| port)
}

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

    use quorate_host::Tcp;

    use super::*;
    use crate::tls::TlsSettings;

    /// Resolves a few fixed names, and records the addresses that it listens on.
    struct FakeNetwork {
        has_ipv6: bool,
        addresses: Mutex<Vec<String>>,
    }

    impl Network for FakeNetwork {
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
    async fn the_ports_open_on_bind_or_a_listed_loopback_address_or_else_all_interfaces() {
        // (member list's host, `bind`, kernel has IPv6, expected host of every port, whether that is on a network)
        let cases = [
            ("10.0.0.1", None, true, "0.0.0.0", true),
            ("v4", None, true, "0.0.0.0", true),
            ("both", None, true, "0.0.0.0", true),
            ("[fd00::1]", None, true, "[::]", true),
            ("v6", None, true, "[::]", true),
            ("unresolved", None, true, "[::]", true),
            ("unresolved", None, false, "0.0.0.0", true),
            ("localhost.example", None, true, "[::]", true),
            ("v6", Some("0.0.0.0"), true, "0.0.0.0", true),
            ("127.0.0.1", Some("0.0.0.0"), true, "0.0.0.0", true),
            ("v4", Some("10.0.0.1"), true, "10.0.0.1", true),
            ("v4", Some("127.0.0.1"), true, "127.0.0.1", false),
            ("v6", Some("::1"), true, "[::1]", false),
            ("127.0.0.2", None, true, "127.0.0.2", false),
            ("[::1]", None, true, "[::1]", false),
            ("LocalHost", None, true, "127.0.0.1", false),
        ];
        for (listed, bind, has_ipv6, host, is_on_network) in cases {
            let config = MemberConfig {
                name: MemberName::new("a").unwrap(),
                liveness_address: format!("{listed}:1"),
                peer_address: format!("{listed}:2"),
                client_address: format!("{listed}:3"),
            };
            let addresses = Mutex::default();
            let network = Arc::new(FakeNetwork { has_ipv6, addresses });
            let peer_network: Arc<dyn Network> = network.clone();
            let local = ListenAddresses {
                bind: bind.map(str::to_owned),
                operators: Some(":4".to_owned()),
                http: vec![":5".to_owned()],
                http_follows_bind: true,
                ..ListenAddresses::default()
            };
            let tls = TlsSettings::default().load(&config, None).unwrap();
            listen(&peer_network, &*network, &tls, &local, &config)
                .await
                .unwrap();
            let bound = network.addresses.lock().unwrap().join(" ");
            let want = format!("{host}:1 {host}:2 {host}:3 {host}:4 {host}:5");
            assert_eq!(bound, want, "{listed} {bind:?}");
            assert_eq!(local.is_peer_port_on_network(&config), is_on_network, "{want}");
            assert_eq!(local.is_client_port_on_network(&config), is_on_network, "{want}");
        }
    }

    #[test]
    fn ipv6_hosts_get_brackets_and_ports_are_split_off() {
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

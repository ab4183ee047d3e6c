//! Turns etcd's URLs into the list of replicas and the local addresses.
//!
//! etcd's flags name no liveness port, so crash detection shares the peer port. The flags also lack the
//! client addresses of the other members, which report them when the cluster forms.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use quorate_replica::MemberConfig;
use quorate_types::MemberName;

use super::flags::Flags;
use super::name::member_name;
use crate::address::{Address, CLIENT_PORT, PEER_PORT, split_list};
use crate::value::{excerpt, keyword};

const LOCALHOST: &str = "localhost";
/// The most members that can form a cluster.
const INITIAL_MEMBERS_MAX: usize = 5;

/// The peer URLs of each member.
type Members = BTreeMap<MemberName, Vec<Url>>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Url {
    is_https: bool,
    host: String,
    port: u16,
}

/// A member's peers and its listen addresses. Each address is `host:port`, or `:port` for all interfaces.
#[derive(Debug)]
pub struct Cluster {
    /// The initial members. Only this member's entry has a client address.
    pub replicas: Vec<MemberConfig>,
    /// The member never forms a new cluster.
    pub join_only: bool,
    /// The listen addresses for peers.
    pub listen_peers: Vec<String>,
    /// The listen addresses for clients with TLS.
    pub listen_https_clients: Vec<String>,
    /// The listen addresses for clients without TLS.
    pub listen_http_clients: Vec<String>,
    /// The listen addresses for metrics, probes and the console.
    pub listen_metrics: Vec<String>,
    pub(super) peers_use_https: bool,
    /// Only this host can connect to the peer port.
    pub(super) peers_are_local: bool,
}

impl Url {
    fn parse(text: &str) -> Result<Self, String> {
        let invalid = |why: &str| format!("in {:?}, {why}", excerpt(text));
        if text.starts_with("unix:") || text.starts_with("unixs:") {
            return Err(invalid("Unix sockets are not supported"));
        }
        let Address { tls, host, ports } = Address::split(text).map_err(|why| invalid(&why))?;
        match (tls, ports.and_then(|port| port.parse().ok())) {
            (Some(is_https), Some(port)) => Ok(Self { is_https, host, port }),
            _ => Err(invalid("expected http://HOST:PORT or https://HOST:PORT")),
        }
    }

    fn local(port: u16) -> Self {
        Self {
            is_https: false,
            host: LOCALHOST.to_owned(),
            port,
        }
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }

    fn is_wildcard(&self) -> bool {
        self.host.is_empty() || self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    fn is_local_or_wildcard(&self) -> bool {
        self.is_wildcard() || self.host == LOCALHOST || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// As in Go, `localhost` is IPv4 and `0.0.0.0` may include IPv6.
    fn listen_address(&self) -> String {
        match self.host.as_str() {
            LOCALHOST => format!("127.0.0.1:{}", self.port),
            "0.0.0.0" => format!(":{}", self.port),
            _ => self.address(),
        }
    }

    /// Converts a listen URL to an advertised URL, with `host` in place of a wildcard.
    fn advertised(&self, host: &str) -> Self {
        let host = if self.is_wildcard() { host } else { &self.host };
        Self {
            host: host.to_owned(),
            ..*self
        }
    }
}

fn urls(text: &str) -> Result<Vec<Url>, String> {
    split_list(text)?.into_iter().map(Url::parse).collect()
}

/// Picks one of a member's URLs, preferably a non-local one. List order is ignored, so all members agree.
fn preferred<'a>(urls: impl IntoIterator<Item = &'a Url>) -> Option<&'a Url> {
    urls.into_iter()
        .min_by_key(|url| (url.is_local_or_wildcard(), *url))
}

fn listen_addresses<'a>(urls: impl IntoIterator<Item = &'a Url>) -> Vec<String> {
    let addresses: BTreeSet<_> = urls.into_iter().map(Url::listen_address).collect();
    addresses.into_iter().collect()
}

/// Parses `NAME=URL,...`, in which a name may repeat.
fn initial_cluster(text: &str) -> Result<Members, String> {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for entry in split_list(text)? {
        let (name, url) = entry.split_once('=').ok_or("expected NAME=URL,...")?;
        let url = Url::parse(url)?;
        // `etcdctl member add` prints other members that have not started without a name.
        if !name.is_empty() {
            members.entry(member_name(name)).or_default().push(url);
        }
    }
    Ok(members)
}

/// Checks that `members` lists `name` at its `advertised` URLs.
fn check_listed(members: &Members, name: &MemberName, advertised: Option<&[Url]>) -> Result<(), String> {
    let own = members.get(name);
    let own =
        own.ok_or_else(|| format!("--initial-cluster has no member named {name}; add it, or set --name"))?;
    // Hosts may differ, because etcd compares them after resolving their names.
    match advertised {
        Some(urls) if !urls.iter().any(|url| own.iter().any(|own| own.port == url.port)) => Err(format!(
            "--initial-advertise-peer-urls differs from the URL of {name} in --initial-cluster"
        )),
        _ => Ok(()),
    }
}

fn check_scheme<'a>(mut urls: impl Iterator<Item = &'a Url>, is_https: bool) -> Result<(), String> {
    if urls.all(|url| url.is_https == is_https) {
        Ok(())
    } else {
        Err(
            "the peer URLs mix http and https; use one scheme in --listen-peer-urls, \
                      --initial-advertise-peer-urls and --initial-cluster"
                .to_owned(),
        )
    }
}

/// Warnings for the entries of `--initial-cluster` without a name, and for `advertised` URLs that it does not list.
fn unused_peer_urls(flags: &Flags, listed: &[Url], advertised: Option<&[Url]>) -> Vec<String> {
    let entries = split_list(flags.value("initial-cluster").unwrap_or_default()).unwrap_or_default();
    let unnamed = entries.into_iter().filter(|entry| entry.starts_with('='));
    let unnamed =
        unnamed.map(|entry| format!("ignoring {} in --initial-cluster: it has no name", excerpt(entry)));
    let unlisted = advertised
        .into_iter()
        .flatten()
        .filter(|url| !listed.contains(url));
    let unlisted = unlisted.map(|url| {
        let address = url.address();
        format!("ignoring {address} in --initial-advertise-peer-urls: --initial-cluster gives this member another URL")
    });
    unnamed.chain(unlisted).collect()
}

/// The peer URLs of every member, including this one, and whether they can be used to form a cluster.
fn members(
    flags: &Flags,
    name: &MemberName,
    listen: &[Url],
    has_data: bool,
    warnings: &mut Vec<String>,
) -> Result<(Members, bool), String> {
    let advertised = flags.parse("initial-advertise-peer-urls", urls)?;
    let own = advertised.clone();
    let own = own.unwrap_or_else(|| listen.iter().map(|url| url.advertised(LOCALHOST)).collect());
    let only_self = Members::from([(name.clone(), own)]);
    let members = flags
        .parse("initial-cluster", initial_cluster)?
        .unwrap_or_else(|| only_self.clone());
    let checked = check_listed(&members, name, advertised.as_deref())
        .and_then(|()| check_scheme(members.values().flatten(), listen[0].is_https));
    match checked {
        Ok(()) => {
            warnings.extend(unused_peer_urls(flags, &members[name], advertised.as_deref()));
            Ok((members, true))
        }
        // As in etcd, a restart takes the members from the data directory.
        Err(why) if has_data => {
            warnings.push(format!("using the members in the data directory, because {why}"));
            Ok((only_self, false))
        }
        Err(why) => Err(why),
    }
}

/// Converts etcdutl's flags to this member's name and a list for `--replicas`.
///
/// The client ports are placeholders, unique within each host. A member publishes its client URL at startup.
pub fn replicas_from_etcdutl_flags(
    name: &str,
    list: Option<&str>,
    advertised: Option<&str>,
) -> Result<(String, String), String> {
    let name = member_name(name);
    let members = initial_cluster(list.unwrap_or("default=http://localhost:2380"));
    let members = members.map_err(|why| format!("--initial-cluster: {why}"))?;
    if list.is_none() && !members.contains_key(&name) {
        return Err("list the members of the new cluster with --replicas or --initial-cluster".to_owned());
    }
    let advertised = advertised.map(urls).transpose();
    let advertised = advertised.map_err(|why| format!("--initial-advertise-peer-urls: {why}"))?;
    check_listed(&members, &name, advertised.as_deref())?;

    let peers = || {
        members
            .iter()
            .filter_map(|(name, urls)| Some((name, preferred(urls)?)))
    };
    let mut taken: BTreeSet<_> = peers().map(|(_, url)| (&url.host, url.port)).collect();
    let entries = peers().map(|(name, Url { host, port, .. })| {
        let clients = (1..=CLIENT_PORT).rev().find(|port| taken.insert((host, *port)));
        format!("{name}={host}:{}/{port}/{port}", clients.unwrap_or(CLIENT_PORT))
    });
    Ok((name.to_string(), entries.collect::<Vec<_>>().join(",")))
}

/// The URL at which clients reach this member: https if it has any TLS listener, as a cluster has one scheme.
fn client_url(flags: &Flags, listen: &[Url], peer: &Url, warnings: &mut Vec<String>) -> Result<Url, String> {
    let is_https = listen.iter().any(|url| url.is_https);
    let advertised = flags.parse("advertise-client-urls", urls)?;
    let has_several = advertised.as_ref().is_some_and(|urls| urls.len() > 1);
    let advertised =
        advertised.unwrap_or_else(|| listen.iter().map(|url| url.advertised(&peer.host)).collect());
    let Some(url) = preferred(advertised.iter().filter(|url| url.is_https == is_https)) else {
        let scheme = if is_https { "https" } else { "http" };
        return Err(format!(
            "--advertise-client-urls needs an {scheme} URL, to match --listen-client-urls"
        ));
    };
    if has_several {
        let address = url.address();
        warnings.push(format!("a member has one client URL; advertising only {address}"));
    }
    Ok(url.clone())
}

impl Cluster {
    pub(super) fn read(
        flags: &Flags,
        name: &MemberName,
        has_data: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Self, String> {
        let listen =
            |flag, port| Ok::<_, String>(flags.parse(flag, urls)?.unwrap_or_else(|| vec![Url::local(port)]));
        let peers = listen("listen-peer-urls", PEER_PORT)?;
        let mut clients = listen("listen-client-urls", CLIENT_PORT)?;
        let peers_use_https = peers[0].is_https;
        check_scheme(peers.iter(), peers_use_https)?;
        let (members, can_form) = members(flags, name, &peers, has_data, warnings)?;
        let mut replicas = Vec::new();
        for (member, urls) in &members {
            let peer = preferred(urls).expect("a member has a URL");
            if urls.len() > 1 {
                let address = peer.address();
                warnings.push(format!("a member has one peer URL; using {address} for {member}"));
            }
            replicas.push(MemberConfig {
                name: member.clone(),
                peer_address: peer.address(),
                liveness_address: peer.address(),
                client_address: if member == name {
                    client_url(flags, &clients, peer, warnings)?.address()
                } else {
                    String::new()
                },
            });
        }

        let state = flags.parse("initial-cluster-state", |text| keyword(text, ["new", "existing"]))?;
        let is_existing = state == Some("existing");
        if is_existing && replicas.len() == 1 && !has_data {
            return Err(
                "--initial-cluster-state is existing, but --initial-cluster names no other member".to_owned(),
            );
        }
        // Treat a restart with too many members for a new cluster as a join, which allows any number.
        let join_only = is_existing || !can_form || has_data && replicas.len() > INITIAL_MEMBERS_MAX;
        if !join_only && !has_data && replicas.len().is_multiple_of(2) {
            let (count, fewer) = (replicas.len(), replicas.len() - 1);
            warnings.push(format!(
                "{count} members tolerate the same number of failures as {fewer} members"
            ));
        }

        let has_https = clients.iter().any(|url| url.is_https);
        let more_clients = flags.parse("listen-client-http-urls", urls)?.unwrap_or_default();
        if !has_https && more_clients.iter().any(|url| url.is_https) {
            return Err(
                "--listen-client-http-urls has an https URL, so --listen-client-urls needs one".to_owned(),
            );
        }
        clients.extend(more_clients);
        let metrics = flags.parse("listen-metrics-urls", |text| match urls(text)? {
            urls if urls.iter().any(|url| url.is_https) => {
                Err("this port does not support TLS; the client port also serves /metrics".to_owned())
            }
            urls => Ok(listen_addresses(&urls)),
        })?;
        Ok(Self {
            replicas,
            join_only,
            peers_use_https,
            peers_are_local: peers
                .iter()
                .all(|url| url.is_local_or_wildcard() && !url.is_wildcard()),
            listen_peers: listen_addresses(&peers),
            listen_https_clients: listen_addresses(clients.iter().filter(|url| url.is_https)),
            listen_http_clients: listen_addresses(clients.iter().filter(|url| !url.is_https)),
            listen_metrics: metrics.unwrap_or_default(),
        })
    }
}

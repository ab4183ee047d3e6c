//! Asks the pods of a StatefulSet that are not in the replica list whether they belong to a cluster.
//!
//! The name of the headless Service resolves to all pods. DNS may return a stale response. But a response
//! that contains every listed pod was made after those pods were created, so it also contains every older
//! pod. Call [`StatefulSet::scan`] only after the listed pods have responded: an earlier lookup would put
//! an incomplete response into the cache.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_host::{BoxFuture, Listener, Network, Stream};
use quorate_types::MemberName;
use tokio::time::{Instant, timeout};

use crate::base::config::ReplicaConfig;
use crate::consensus::transport::identify::{PeerIdentity, identify_peer};
use crate::consensus::transport::peer_ips::host_name;

/// CoreDNS caches responses for 30 seconds by default.
pub(super) const DNS_CACHE_MAX: Duration = Duration::from_secs(35);
/// Pods with a higher ordinal are not asked. A cluster has at most seven voters.
const ORDINAL_MAX: u32 = 9;
/// The lookup of a pod that does not exist may go to an upstream server that never responds. So a lookup gets
/// only this long, plus twice the time that the Service's took.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct StatefulSet {
    /// The Service's name, with the peer port.
    service: String,
    /// The peer addresses of the listed pods, including this one.
    listed: Vec<String>,
    /// The names and peer addresses that other pods would have.
    pub(super) unlisted: BTreeMap<MemberName, String>,
}

#[derive(Debug, Default)]
pub(super) struct PodScan {
    pub(super) responses: BTreeMap<MemberName, PeerIdentity>,
    unresponsive_warning: Option<String>,
    /// Describes what a stale DNS response may hide.
    dns_warning: Option<String>,
}

impl PodScan {
    /// Why no cluster may be formed yet, if the listed pods have reported having no data for `waited`.
    pub(super) fn reason_to_wait(&self, waited: Duration) -> Option<String> {
        let dns_warning = self.dns_warning.clone().filter(|_| waited < DNS_CACHE_MAX);
        self.unresponsive_warning.clone().or(dns_warning)
    }

    /// Whether the scan found no unlisted pod.
    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty() && self.unresponsive_warning.is_none() && self.dns_warning.is_none()
    }
}

impl StatefulSet {
    /// `None` unless the replica is configured as a pod of a StatefulSet.
    pub(super) fn from_config(config: &ReplicaConfig) -> Option<Self> {
        let domain = config.peers_dns.as_ref()?;
        let (set, _) = config.name.as_str().rsplit_once('-')?;
        let own = config.listed.iter().find(|listed| listed.name == config.name)?;
        let (_, port) = host_name(&own.peer_address)?;
        let unlisted = (0..=ORDINAL_MAX)
            .filter_map(|ordinal| MemberName::new(format!("{set}-{ordinal}")).ok())
            .filter(|name| config.listed.iter().all(|listed| listed.name != *name))
            .map(|name| (name.clone(), format!("{name}.{domain}:{port}")));
        let listed = config.listed.iter().map(|listed| listed.peer_address.clone());
        Some(Self {
            service: format!("{domain}:{port}"),
            listed: listed.collect(),
            unlisted: unlisted.collect(),
        })
    }

    pub(super) async fn scan(&self, network: &Arc<dyn Network>) -> PodScan {
        let mut scan = PodScan::default();
        let began = Instant::now();
        // Outside Kubernetes the domain may have no addresses. Then only the pods' own names are tried.
        let pods = network.resolve(&self.service).await.unwrap_or_default();
        let limit = LOOKUP_TIMEOUT + began.elapsed() * 2;
        let mut unknown: BTreeSet<SocketAddr> = pods.into_iter().collect();
        if !unknown.is_empty() {
            for address in &self.listed {
                if !remove_all(&mut unknown, &lookup(address, limit, network).await) {
                    scan.dns_warning = Some(format!(
                        "waiting for DNS: {} does not include {address} yet, so it may lack other pods too",
                        self.service
                    ));
                }
            }
            if unknown.is_empty() && scan.dns_warning.is_none() {
                return scan;
            }
        }
        self.ask_by_name(&mut unknown, &mut scan, limit, network).await;
        for pod in unknown {
            match self.ask_by_address(pod, network).await {
                Some((name, response)) => _ = scan.responses.insert(name, response),
                None => {
                    scan.dns_warning = Some(format!(
                        "waiting for the pod at {pod}, which may belong to a cluster"
                    ))
                }
            }
        }
        scan
    }

    /// Asks the pods whose names resolve, and removes their addresses from `unknown`.
    async fn ask_by_name(
        &self,
        unknown: &mut BTreeSet<SocketAddr>,
        scan: &mut PodScan,
        lookup_timeout: Duration,
        network: &Arc<dyn Network>,
    ) {
        let mut asked = Vec::new();
        for (name, address) in &self.unlisted {
            asked.push(async move {
                let resolved = lookup(address, lookup_timeout, network).await;
                if resolved.is_empty() {
                    return None;
                }
                Some((name, resolved, identify_peer(name, address, network).await))
            });
        }
        for (name, resolved, response) in join_all(asked).await.into_iter().flatten() {
            let is_in_service = remove_all(unknown, &resolved);
            match response {
                Ok(response) => _ = scan.responses.insert(name.clone(), response),
                Err(why) if is_in_service => {
                    scan.unresponsive_warning = Some(format!(
                        "waiting for {name} ({why}), which may belong to a cluster; start it, or scale the \
                         StatefulSet down if its data is not needed"
                    ));
                }
                Err(_) => {}
            }
        }
    }

    /// Asks a pod whose DNS record is stale. A pod responds only to its own name, so all names are tried.
    async fn ask_by_address(
        &self,
        pod: SocketAddr,
        network: &Arc<dyn Network>,
    ) -> Option<(MemberName, PeerIdentity)> {
        let inner = Arc::clone(network);
        let direct: Arc<dyn Network> = Arc::new(FixedAddressNetwork { pod, inner });
        let mut asked = Vec::new();
        for (name, address) in &self.unlisted {
            asked.push(identify_peer(name, address, &direct));
        }
        let responses = join_all(asked).await;
        let mut responses = self.unlisted.keys().zip(responses);
        responses.find_map(|(name, response)| Some((name.clone(), response.ok()?)))
    }
}

async fn lookup(address: &str, limit: Duration, network: &Arc<dyn Network>) -> Vec<SocketAddr> {
    let resolved = timeout(limit, network.resolve(address)).await;
    resolved.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns whether any of `addresses` was in `set`.
fn remove_all(set: &mut BTreeSet<SocketAddr>, addresses: &[SocketAddr]) -> bool {
    let before = set.len();
    set.retain(|address| !addresses.contains(address));
    set.len() < before
}

/// Dials one pod, whatever a name resolves to. TLS still verifies the name.
struct FixedAddressNetwork {
    pod: SocketAddr,
    inner: Arc<dyn Network>,
}

impl Network for FixedAddressNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        self.inner.dial_place(self.pod, address)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}

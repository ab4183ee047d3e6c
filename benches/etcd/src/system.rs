//! Starts and controls Quorate and etcd, each a cluster of three processes.
//!
//! Both are queried only through the etcd API, with the same calls. A killed member keeps its data.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::etcdserverpb::CompactionRequest;
use quorate_bench::BenchError;
use quorate_bench::parts::{Endpoint, EtcdMembers, EtcdTiming, wait_for_stable_leader};
use quorate_local::{Cluster, ClusterConfig, Process, free_ports};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use crate::plan::SystemKind;

pub(crate) const MEMBERS: usize = 3;
/// How long a system may take to have a leader that all members follow, after the start and after a kill.
const STABLE_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Half of etcd's default quota.
const COMPACT_ABOVE_BYTES: i64 = 1 << 30;
/// The members finish a compaction in the background.
const PAUSE_AFTER_COMPACTION: Duration = Duration::from_secs(5);

/// A running system. Dropping it kills its processes.
pub(crate) struct System {
    pub(crate) kind: SystemKind,
    processes: Processes,
    addresses: Vec<String>,
    /// For status requests and compactions. The load has its own connections.
    endpoints: Arc<[Endpoint]>,
    proxy: Option<(Child, String)>,
}

enum Processes {
    Etcd(EtcdMembers),
    Quorate(Cluster),
}

/// A channel to one server, which connects on first use.
pub(crate) fn channel(address: &str) -> Result<Channel, BenchError> {
    let endpoint = Channel::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|error| BenchError::Etcd(format!("{address}: {error}")))?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .connect_lazy())
}

impl System {
    /// Starts three members and waits until they serve.
    pub(crate) async fn start(
        kind: SystemKind,
        program: &Path,
        directory: &Path,
    ) -> Result<Self, BenchError> {
        Self::start_with_timing(kind, program, directory, EtcdTiming::Default).await
    }

    /// Like [`Self::start`], with these timeouts for etcd.
    pub(crate) async fn start_with_timing(
        kind: SystemKind,
        program: &Path,
        directory: &Path,
        timing: EtcdTiming,
    ) -> Result<Self, BenchError> {
        let (processes, addresses) = match kind {
            SystemKind::Etcd => {
                let members = EtcdMembers::new(program, timing, MEMBERS, directory)?;
                for member in members.all() {
                    member.start()?;
                }
                let addresses = members.addresses().to_vec();
                (Processes::Etcd(members), addresses)
            }
            SystemKind::Quorate => {
                let config = ClusterConfig::new(program, directory.join(kind.name())).replicas(MEMBERS);
                let cluster = Cluster::start(config).await?;
                let addresses = cluster.seeds();
                (Processes::Quorate(cluster), addresses)
            }
        };
        let system = Self {
            kind,
            processes,
            endpoints: Endpoint::connect_all(&addresses)?,
            addresses,
            proxy: None,
        };
        system.wait_until_stable().await?;
        Ok(system)
    }

    /// Starts a proxy in front of the members, and waits until it serves.
    pub(crate) async fn start_proxy(&mut self, program: &Path) -> Result<(), BenchError> {
        let address = format!("127.0.0.1:{}", free_ports(1)?[0]);
        let child = Command::new(program)
            .args([
                "proxy",
                "--listen",
                &address,
                "--seeds",
                &self.addresses.join(","),
            ])
            .kill_on_drop(true)
            .spawn()
            .map_err(|cause| BenchError::io("start the proxy", cause))?;
        let endpoints = Endpoint::connect_all(std::slice::from_ref(&address))?;
        let serves = timeout(STABLE_TIMEOUT, async {
            while endpoints[0].status().await.is_err() {
                sleep(Duration::from_millis(50)).await;
            }
        });
        serves
            .await
            .map_err(|error| BenchError::not_ready("the proxy", STABLE_TIMEOUT, error.to_string()))?;
        self.proxy = Some((child, address));
        Ok(())
    }

    /// Where clients connect: at each member, or at the proxy.
    pub(crate) fn addresses(&self) -> &[String] {
        match &self.proxy {
            Some((_, address)) => std::slice::from_ref(address),
            None => &self.addresses,
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        let proxy = self.proxy.as_ref().and_then(|(child, _)| child.id());
        match &self.processes {
            Processes::Etcd(members) => members.all().iter().filter_map(|member| member.pid()).collect(),
            Processes::Quorate(cluster) => cluster
                .processes()
                .iter()
                .filter_map(Process::pid)
                .chain(proxy)
                .collect(),
        }
    }

    pub(crate) fn kill(&self, member: usize) -> Result<(), BenchError> {
        match &self.processes {
            Processes::Etcd(members) => members.get(member)?.kill(),
            Processes::Quorate(cluster) => Ok(replica(cluster, member)?.kill()?),
        }
    }

    /// Waits for a killed member to exit, and starts it again.
    pub(crate) async fn restart(&self, member: usize) -> Result<(), BenchError> {
        match &self.processes {
            Processes::Etcd(members) => {
                members.get(member)?.wait_for_exit().await?;
                members.get(member)?.start()
            }
            Processes::Quorate(cluster) => {
                let replica = replica(cluster, member)?;
                replica.exited().await;
                Ok(replica.start()?)
            }
        }
    }

    /// Waits until all members follow one leader and have caught up with it. Returns the leader's index.
    pub(crate) async fn wait_until_stable(&self) -> Result<usize, BenchError> {
        let leadership = wait_for_stable_leader(self.kind.name(), &self.endpoints, STABLE_TIMEOUT).await?;
        Ok(leadership.leader)
    }

    /// The term, once all members follow one leader.
    pub(crate) async fn stable_term(&self) -> Result<u64, BenchError> {
        let leadership = wait_for_stable_leader(self.kind.name(), &self.endpoints, STABLE_TIMEOUT).await?;
        Ok(leadership.term)
    }

    /// A new channel to the leader, once all members follow it.
    pub(crate) async fn leader_channel(&self) -> Result<Channel, BenchError> {
        channel(&self.addresses[self.wait_until_stable().await?])
    }

    pub(crate) async fn follower_channel(&self) -> Result<Channel, BenchError> {
        let leader = self.wait_until_stable().await?;
        channel(&self.addresses[(leader + 1) % self.addresses.len()])
    }

    /// Compacts the history if the database is large, to keep a long run below the quota.
    pub(crate) async fn compact_if_large(&self) -> Result<(), BenchError> {
        let status = self.endpoints[0].status().await;
        if status.map_err(BenchError::etcd("compact"))?.db_size_in_use > COMPACT_ABOVE_BYTES {
            self.compact(true).await?;
            sleep(PAUSE_AFTER_COMPACTION).await;
        }
        Ok(())
    }

    /// Compacts all history. With `physical`, etcd responds only when it has removed the old versions.
    pub(crate) async fn compact(&self, physical: bool) -> Result<(), BenchError> {
        let (endpoint, failed) = (&self.endpoints[0], BenchError::etcd("compact"));
        let status = endpoint.status().await.map_err(failed)?;
        let revision = status.header.unwrap_or_default().revision;
        let request = CompactionRequest { revision, physical };
        endpoint.kv().compact(request).await.map_err(failed)?;
        Ok(())
    }

    pub(crate) async fn stop(self) {
        match self.processes {
            Processes::Etcd(members) => members.stop().await,
            Processes::Quorate(cluster) => cluster.stop(STOP_TIMEOUT).await,
        }
    }
}

fn replica(cluster: &Cluster, member: usize) -> Result<&Process, BenchError> {
    let replica = cluster.processes().get(member);
    replica.ok_or_else(|| BenchError::Internal(format!("there is no replica {member}")))
}

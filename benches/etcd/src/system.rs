//! Starts and controls the two systems, each a cluster of three processes.
//!
//! Both are queried only through the etcd API, with the same calls. A killed member keeps its data.

use std::path::Path;
use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{CompactionRequest, StatusRequest, StatusResponse};
use quorate_bench::BenchError;
use quorate_bench::parts::{Members, Timing};
use quorate_local::{Cluster, Plan, Process};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::plan::SystemKind;

/// The number of members in each system.
pub(crate) const MEMBERS: usize = 3;
/// How long a system may take to settle, after the start and after a kill.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between status checks while a system settles.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many entries a follower may lag in a settled system.
const LAG_MAX: u64 = 100;
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Half of etcd's default quota.
const COMPACT_ABOVE_BYTES: i64 = 1 << 30;
/// Members finish a compaction in the background.
const AFTER_COMPACTION: Duration = Duration::from_secs(5);

/// A running system. Dropping it kills its processes.
pub(crate) struct System {
    pub(crate) which: SystemKind,
    processes: Processes,
    addresses: Vec<String>,
}

enum Processes {
    Etcd(Members),
    Quorate(Cluster),
}

/// A channel to one server, which connects on first use.
pub(crate) fn channel(address: &str) -> Result<Channel, BenchError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|error| BenchError::Etcd(format!("{address}: {error}")))?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .connect_lazy())
}

impl System {
    /// Starts three members and waits until they serve.
    pub(crate) async fn start(
        which: SystemKind,
        program: &Path,
        directory: &Path,
    ) -> Result<Self, BenchError> {
        let (processes, addresses) = match which {
            SystemKind::Etcd => {
                let members = Members::new(program, Timing::Default, MEMBERS, directory)?;
                for member in members.all() {
                    member.start()?;
                }
                let addresses = members.addresses().to_vec();
                (Processes::Etcd(members), addresses)
            }
            SystemKind::Quorate => {
                let plan = Plan::new(program, directory.join(which.name())).replicas(MEMBERS);
                let cluster = Cluster::start(plan).await?;
                let addresses = cluster.seeds();
                (Processes::Quorate(cluster), addresses)
            }
        };
        let system = Self {
            which,
            processes,
            addresses,
        };
        system.settle().await?;
        Ok(system)
    }

    /// The members' client addresses.
    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The process ids of the running members.
    pub(crate) fn pids(&self) -> Vec<u32> {
        match &self.processes {
            Processes::Etcd(members) => members.all().iter().filter_map(|member| member.pid()).collect(),
            Processes::Quorate(cluster) => cluster.processes().iter().filter_map(Process::pid).collect(),
        }
    }

    /// Sends SIGKILL to a member.
    #[cfg(feature = "etcd-client")]
    pub(crate) fn kill(&self, member: usize) -> Result<(), BenchError> {
        match &self.processes {
            Processes::Etcd(members) => members.get(member)?.kill(),
            Processes::Quorate(cluster) => Ok(replica(cluster, member)?.kill()?),
        }
    }

    /// Waits for a killed member to exit, and starts it again.
    #[cfg(feature = "etcd-client")]
    pub(crate) async fn restart(&self, member: usize) -> Result<(), BenchError> {
        match &self.processes {
            Processes::Etcd(members) => {
                members.get(member)?.ended().await?;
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
    pub(crate) async fn settle(&self) -> Result<usize, BenchError> {
        let channels: Result<Vec<Channel>, BenchError> =
            self.addresses.iter().map(|address| channel(address)).collect();
        let (channels, started) = (channels?, Instant::now());
        loop {
            let why = match check_settled(&channels).await {
                Ok(leader) => return Ok(leader),
                Err(why) => why,
            };
            if started.elapsed() > SETTLE_TIMEOUT {
                return Err(BenchError::Unsettled {
                    system: self.which.name().to_owned(),
                    after_s: SETTLE_TIMEOUT.as_secs(),
                    why,
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Keeps a long run below the quota.
    pub(crate) async fn compact_if_large(&self) -> Result<(), BenchError> {
        let channel = channel(&self.addresses[0])?;
        let failed = |status: tonic::Status| BenchError::Etcd(format!("compact: {}", status.message()));
        let status = MaintenanceClient::new(channel.clone())
            .status(StatusRequest {})
            .await;
        let status = status.map_err(failed)?.into_inner();
        if status.db_size_in_use > COMPACT_ABOVE_BYTES {
            let request = CompactionRequest {
                revision: status.header.unwrap_or_default().revision,
                physical: true,
            };
            KvClient::new(channel).compact(request).await.map_err(failed)?;
            sleep(AFTER_COMPACTION).await;
        }
        Ok(())
    }

    /// Stops all members.
    pub(crate) async fn stop(self) {
        match self.processes {
            Processes::Etcd(members) => members.stop().await,
            Processes::Quorate(cluster) => cluster.stop(STOP_TIMEOUT).await,
        }
    }
}

#[cfg(feature = "etcd-client")]
fn replica(cluster: &Cluster, member: usize) -> Result<&Process, BenchError> {
    let replica = cluster.processes().get(member);
    replica.ok_or_else(|| BenchError::Broken(format!("there is no replica {member}")))
}

async fn check_settled(channels: &[Channel]) -> Result<usize, String> {
    let mut statuses = Vec::new();
    for (member, channel) in channels.iter().enumerate() {
        let mut client = MaintenanceClient::new(channel.clone());
        let status = timeout(STATUS_TIMEOUT, client.status(StatusRequest {})).await;
        match status {
            Ok(Ok(status)) => statuses.push(status.into_inner()),
            Ok(Err(status)) => return Err(format!("member {member}: {}", status.message())),
            Err(_) => return Err(format!("member {member} gives no status")),
        }
    }
    settled_leader(&statuses)
}

/// Returns the leader's index if all members follow it and have caught up, or else the reason why not.
fn settled_leader(statuses: &[StatusResponse]) -> Result<usize, String> {
    let id_of = |status: &StatusResponse| status.header.as_ref().map_or(0, |header| header.member_id);
    let is_leader = |status: &StatusResponse| status.leader != 0 && status.leader == id_of(status);
    let leader = statuses.iter().position(is_leader).ok_or("no member leads")?;
    let (id, term, applied) = {
        let status = &statuses[leader];
        (status.leader, status.raft_term, status.raft_applied_index)
    };
    for (member, status) in statuses.iter().enumerate() {
        if (status.leader, status.raft_term) != (id, term) {
            return Err(format!(
                "member {member} does not follow the leader of term {term}"
            ));
        }
        if status.raft_applied_index + LAG_MAX < applied {
            let member_applied = status.raft_applied_index;
            return Err(format!(
                "member {member} has applied {member_applied} of {applied}"
            ));
        }
    }
    Ok(leader)
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::ResponseHeader;

    use super::*;

    #[test]
    fn system_is_settled_when_all_members_follow_one_leader() {
        // Member, leader, term, applied.
        type Case<'a> = (&'a str, &'a [(u64, u64, u64, u64)], Result<usize, &'a str>);
        let cases: &[Case] = &[
            (
                "settled",
                &[(1, 2, 5, 900), (2, 2, 5, 1000), (3, 2, 5, 950)],
                Ok(1),
            ),
            (
                "no leader",
                &[(1, 0, 5, 9), (2, 0, 5, 9), (3, 0, 5, 9)],
                Err("no member leads"),
            ),
            (
                "another term",
                &[(1, 1, 5, 9), (2, 1, 4, 9), (3, 1, 5, 9)],
                Err("member 1 does not"),
            ),
            (
                "another leader",
                &[(1, 1, 5, 9), (2, 1, 5, 9), (3, 2, 5, 9)],
                Err("member 2 does not"),
            ),
            (
                "one lags",
                &[(1, 1, 5, 900), (2, 1, 5, 700), (3, 1, 5, 900)],
                Err("member 1 has"),
            ),
        ];
        for (name, statuses, want) in cases {
            let status =
                |&(member_id, leader, raft_term, raft_applied_index): &(u64, u64, u64, u64)| StatusResponse {
                    header: Some(ResponseHeader {
                        member_id,
                        ..Default::default()
                    }),
                    leader,
                    raft_term,
                    raft_applied_index,
                    ..Default::default()
                };
            let statuses: Vec<StatusResponse> = statuses.iter().map(status).collect();
            match (settled_leader(&statuses), want) {
                (Ok(got), Ok(want)) => assert_eq!(got, *want, "{name}"),
                (Err(got), Err(want)) => assert!(got.starts_with(want), "{name}: {got}"),
                (got, _) => panic!("{name}: {got:?}"),
            }
        }
    }
}

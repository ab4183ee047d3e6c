//! Connections to the members of a cluster that serves etcd's API, and polling for a stable leader.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{StatusRequest, StatusResponse};
use quorate_host::{Tcp, channel_endpoint, connect_lazy};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use crate::error::BenchError;
use crate::system::Leadership;

/// Short, because the members run on this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many entries a follower may lag and still count as caught up. Under load it always lags a little.
const LAG_MAX: u64 = 100;

/// A gRPC channel to one member. It connects on first use, and reconnects after a lost connection.
#[derive(Debug, Clone)]
pub struct Endpoint(Channel);

impl Endpoint {
    /// One endpoint for each address.
    pub fn connect_all(addresses: &[String]) -> Result<Arc<[Self]>, BenchError> {
        let connect = |address: &String| {
            let endpoint = channel_endpoint(address, CONNECT_TIMEOUT);
            let endpoint = endpoint.map_err(|error| BenchError::Etcd(format!("{address}: {error}")))?;
            Ok(Self(connect_lazy(&endpoint, Arc::new(Tcp))))
        };
        addresses.iter().map(connect).collect()
    }

    /// A client of the KV service.
    #[must_use]
    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.0.clone())
    }

    pub(super) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.0.clone())
    }

    /// Requests the member's status.
    pub async fn status(&self) -> Result<StatusResponse, Status> {
        Ok(self.maintenance().status(StatusRequest {}).await?.into_inner())
    }
}

pub(super) fn member_id(status: &StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.member_id)
}

pub(super) fn is_leader(status: &StatusResponse) -> bool {
    status.leader != 0 && status.leader == member_id(status)
}

/// Waits until all members follow one leader and have caught up with it. `system` is named in the error.
pub async fn wait_for_stable_leader(
    system: &str,
    endpoints: &[Endpoint],
    max_wait: Duration,
) -> Result<Leadership, BenchError> {
    let started = Instant::now();
    loop {
        let why = match check_stable(endpoints).await {
            Ok(leadership) => return Ok(leadership),
            Err(why) => why,
        };
        if started.elapsed() > max_wait {
            return Err(BenchError::not_ready(system, max_wait, why));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn check_stable(endpoints: &[Endpoint]) -> Result<Leadership, String> {
    let mut requests = Vec::new();
    for endpoint in endpoints {
        requests.push(timeout(STATUS_TIMEOUT, endpoint.status()));
    }
    let mut statuses = Vec::new();
    for (member, response) in join_all(requests).await.into_iter().enumerate() {
        let Ok(Ok(status)) = response else {
            return Err(format!("member m{member} did not return its status"));
        };
        statuses.push(status);
    }
    stable_leader(&statuses)
}

/// Returns the leader if all members follow it and have caught up, or else the reason why not.
fn stable_leader(statuses: &[StatusResponse]) -> Result<Leadership, String> {
    let leader = statuses
        .iter()
        .position(is_leader)
        .ok_or("no member is the leader")?;
    let (term, leader_applied) = (statuses[leader].raft_term, statuses[leader].raft_applied_index);
    for (member, status) in statuses.iter().enumerate() {
        if (status.leader, status.raft_term) != (statuses[leader].leader, term) {
            return Err(format!(
                "member m{member} does not follow the leader of term {term}"
            ));
        }
        let applied = status.raft_applied_index;
        if applied + LAG_MAX < leader_applied {
            return Err(format!(
                "member m{member} has applied {applied} of {leader_applied}"
            ));
        }
    }
    Ok(Leadership { leader, term })
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::ResponseHeader;

    use super::*;

    #[test]
    fn leader_is_stable_when_all_members_follow_it() {
        // Each status is (member id, leader id, term, applied index).
        type Case<'a> = (&'a str, &'a [(u64, u64, u64, u64)], Result<usize, &'a str>);
        let cases: &[Case] = &[
            (
                "all members follow the leader",
                &[(1, 2, 5, 900), (2, 2, 5, 1000), (3, 2, 5, 950)],
                Ok(1),
            ),
            (
                "no leader",
                &[(1, 0, 5, 9), (2, 0, 5, 9), (3, 0, 5, 9)],
                Err("no member is the leader"),
            ),
            (
                "a member is in another term",
                &[(1, 1, 5, 9), (2, 1, 4, 9), (3, 1, 5, 9)],
                Err("member m1 does not"),
            ),
            (
                "a member follows another leader",
                &[(1, 1, 5, 9), (2, 1, 5, 9), (3, 2, 5, 9)],
                Err("member m2 does not"),
            ),
            (
                "a follower lags",
                &[(1, 1, 5, 900), (2, 1, 5, 700), (3, 1, 5, 900)],
                Err("member m1 has"),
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
            match (stable_leader(&statuses).map(|stable| stable.leader), want) {
                (Ok(got), Ok(want)) => assert_eq!(got, *want, "{name}"),
                (Err(got), Err(want)) => assert!(got.starts_with(want), "{name}: {got}"),
                (got, _) => panic!("{name}: {got:?}"),
            }
        }
    }
}

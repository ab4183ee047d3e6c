//! `quorate status`: shows the state of every replica, and whether their state digests agree.
//!
//! It needs no leader. A member that does not respond is shown with the reason. If no leader with a majority
//! responds, the command prints what it knows, and then exits with code 3.

#[cfg(test)]
mod example;
mod json;
mod secrets;
mod table;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use quorate_client::{Client, Error, v1};
use quorate_server::cluster_status::{ClusterStatus, MemberStatus};
use quorate_tls::Secret;
use quorate_types::NodeId;

use crate::connect::{ConnectionFlags, wait_for_any_replica};
use crate::exit::Failure;
use crate::leader_priorities::{self, LeaderPriorities};

/// How long to wait for each replica's status, once the cluster has been reached.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate status --seeds quorate-0:2379,quorate-1:2379
  quorate status --output json | jq .leader.name

Exits with code 3 if no leader with a majority responds.")]
pub(crate) struct Status {
    #[command(flatten)]
    connection: ConnectionFlags,
}

pub(crate) async fn run(status: Status) -> Result<(), Failure> {
    let client = status.connection.client()?;
    let collected = collect_statuses(&client, status.connection.deadline()).await;
    client.close().await;
    let (cluster, priorities) = collected?;
    let output = status.connection.output();
    // With `--user`, the command works although its secret is unreadable.
    let own_secrets = status.connection.secrets().unwrap_or_default();
    let own_ids = own_secrets.map(|secrets| Vec::from_iter(secrets.iter().map(Secret::id)));
    let secrets = secrets::describe(&cluster, own_ids.as_deref());
    output.print(&json::ClusterView::of(&cluster, &priorities), || {
        table::show(&cluster, &priorities, secrets.as_deref(), unix_ms())
    })?;
    match cluster.leader_with_majority() {
        Some(_) => Ok(()),
        None => Err(Failure::Unavailable(cluster.why_leaderless())),
    }
}

async fn collect_statuses(
    client: &Client,
    deadline: Duration,
) -> Result<(ClusterStatus, LeaderPriorities), Failure> {
    wait_for_any_replica(client).await?;
    let status_client = client.with_deadline(deadline.min(STATUS_TIMEOUT));
    let requests = client.members().into_iter().map(|member| async {
        let answer = status_client.cluster().status(NodeId(member.node_id)).await;
        (member, answer)
    });
    let mut replicas = Vec::new();
    for (member, answer) in join_all(requests).await {
        let answer = match answer {
            // The replica is up, and the seed is the workers' port.
            Err(denied @ Error::Denied { .. }) => return Err(denied.into()),
            answer => answer.map_err(|error| member_error(&member, &error)),
        };
        replicas.push(MemberStatus { member, answer });
    }
    if replicas.is_empty() {
        return Err(Failure::Unavailable(
            "a replica responded, but it has not joined a cluster yet; start the other replicas in its \
             --replicas list"
                .to_owned(),
        ));
    }
    replicas.sort_by_key(|replica| replica.member.node_id);
    let responding = replicas.iter().filter(|replica| replica.answer.is_ok());
    let lists = responding.map(|replica| leader_priorities::known_to(client, NodeId(replica.member.node_id)));
    let priorities = join_all(lists).await.into_iter().flatten().collect();
    Ok((ClusterStatus { replicas }, priorities))
}

/// Extracts one replica's error from the client's message, which lists `address: error` for all replicas,
/// separated by semicolons.
fn member_error(member: &v1::MemberInfo, error: &Error) -> String {
    let message = error.to_string();
    let address = &member.client_address;
    let clauses = message.split("; ").filter_map(|clause| {
        // The first replica in the list is preceded by "now ".
        let clause = clause.strip_prefix("now ").unwrap_or(clause);
        let reason = clause.strip_prefix(address.as_str())?.strip_prefix(": ")?;
        Some(reason.to_owned())
    });
    clauses.last().unwrap_or(message)
}

fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_client::Outcome;

    use super::*;

    #[test]
    fn error_of_one_replica_is_extracted_from_the_message() {
        let cases = [
            (
                "the replica is among several",
                "Status got no response within 2s; now a:1 responds as node 1; b:2: connection refused; \
                 c:3: timed out",
                "connection refused",
            ),
            (
                "the replica is listed first",
                "Status got no response within 2s; now b:2: no route",
                "no route",
            ),
            (
                "only another port is listed",
                "Status; b:22: connection refused",
                "Status; b:22: connection refused; nothing was executed",
            ),
            (
                "no replica is listed",
                "Status got no response",
                "Status got no response; nothing was executed",
            ),
        ];
        let member = v1::MemberInfo {
            client_address: "b:2".to_owned(),
            ..Default::default()
        };
        for (name, message, want) in cases {
            let error = Error::Unavailable {
                outcome: Outcome::NotExecuted,
                why: message.to_owned(),
            };
            assert_eq!(member_error(&member, &error), want, "{name}");
        }
    }
}

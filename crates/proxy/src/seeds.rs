//! Decides which cluster the proxy serves: the one that its seeds name now.
//!
//! Only a fresh lookup of a seed counts. A member's address, or an IP address that a replica has reported,
//! may since have been given to another installation.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_host::Network;
use quorate_types::{ClusterId, SEED_WAIT, SeedVote};
use tokio::time::{Instant, sleep, timeout};

use crate::connection::{DisconnectSignal, Http2Connection, ReplicaReport};
use crate::replicas::ReplicaMonitor;

/// Longer than a resolver takes to try all its name servers. Reported addresses are dialled meanwhile.
const DNS_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while no replica serves.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// How long DNS may still return a freed address. Kubernetes caches a record for 30 s.
const STALE_DNS_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn resolve(network: &dyn Network, address: &str) -> Result<Vec<SocketAddr>, String> {
    let resolved = timeout(DNS_TIMEOUT, network.resolve(address)).await;
    resolved
        .map_err(|_| "DNS does not respond")?
        .map_err(|error| error.to_string())
}

/// Records the cluster at `address`, or `None` for a failure.
pub(crate) fn record_vote(replicas: &ReplicaMonitor, address: &str, cluster: Option<ClusterId>) {
    replicas.seed_vote.send_modify(|vote| {
        if vote.record(address, cluster) {
            tracing::warn!(
                "a seed leads to another cluster than the rest: {}",
                vote.describe()
            );
        }
    });
}

/// Waits briefly for the other seeds, and adopts the cluster of `report` if they choose it.
pub(crate) async fn adopt_if_chosen(replicas: &ReplicaMonitor, address: &str, report: &ReplicaReport) {
    record_vote(replicas, address, Some(report.cluster));
    let votes = &replicas.seed_vote;
    let chosen = async {
        // This cannot fail, because `replicas` holds the sender.
        let _ = votes.subscribe().wait_for(|vote| vote.chosen().is_some()).await;
    };
    if timeout(SEED_WAIT, chosen).await.is_err() {
        votes.send_modify(SeedVote::end_wait);
    }
    let (chosen, majority) = {
        let vote = votes.borrow();
        (vote.chosen(), vote.overruled_by())
    };
    // After the proxy has followed its seeds to a third cluster, the vote is outdated.
    let is_vote_current = replicas
        .adopted()
        .is_none_or(|adopted| Some(adopted.cluster) == chosen);
    if is_vote_current && majority.or(chosen) == Some(report.cluster) {
        replicas.adopt(report);
    }
}

/// Adopts another cluster whenever the seeds have moved to it, until this future is dropped.
pub(crate) async fn follow(replicas: Arc<ReplicaMonitor>) {
    let mut candidate = None;
    loop {
        let is_due = timeout(CHECK_INTERVAL, replicas.cluster_lost());
        let _ = tokio::join!(sleep(CHECK_INTERVAL_MIN), is_due);
        let Some(adopted) = replicas.adopted() else {
            continue;
        };
        let reports = foreign_reports(&replicas, &adopted).await.unwrap_or_default();
        let Some((next, delay)) = successor(&replicas.seeds, &adopted, replicas.is_ready(), &reports) else {
            candidate = None;
            continue;
        };
        candidate.take_if(|(cluster, _)| *cluster != next.cluster);
        let (_, since) = candidate.get_or_insert((next.cluster, Instant::now()));
        if since.elapsed() >= delay {
            replicas.adopt(next);
        }
    }
}

/// The response, if any, of each IP address of each seed. `None` if one belongs to the adopted cluster.
async fn foreign_reports(
    replicas: &ReplicaMonitor,
    adopted: &ReplicaReport,
) -> Option<Vec<Option<ReplicaReport>>> {
    let network = &*replicas.network;
    let lookups = replicas.seeds.iter().map(|seed| async move {
        let Ok(sockets) = resolve(network, seed).await else {
            return Ok(vec![None]);
        };
        let working = replicas.working();
        if working.iter().any(|probe| sockets.contains(&probe.target.socket)) {
            return Err(());
        }
        let dials = sockets.into_iter().map(|socket| async move {
            match Http2Connection::open(network, seed, socket, &DisconnectSignal::default(), 0).await {
                Ok((_, report)) if report.cluster == adopted.cluster => Err(()),
                opened => Ok(opened.ok().map(|(_, report)| report)),
            }
        });
        try_join_all(dials).await
    });
    Some(try_join_all(lookups).await.ok()?.concat())
}

/// The cluster that replaces `adopted`, which no seed leads to, and how long the seeds must name it first.
fn successor<'a>(
    seeds: &[String],
    adopted: &ReplicaReport,
    is_serving: bool,
    reports: &'a [Option<ReplicaReport>],
) -> Option<(&'a ReplicaReport, Duration)> {
    let responses = || reports.iter().flatten();
    let next = responses().next()?;
    let nodes: BTreeSet<u64> = responses().map(|report| report.node).collect();
    let is_named = responses().all(|report| report.cluster == next.cluster)
        && (responses().count() == reports.len() || nodes.len() * 2 > next.members.len());
    // One member of a working cluster is down, and a foreign replica has its address.
    let is_reused_address = is_serving && adopted.lists_any(seeds) && nodes.len() == 1;
    let delay = if adopted.lists_any(seeds) && !next.lists_any(seeds) {
        STALE_DNS_MAX
    } else if is_serving {
        CHECK_INTERVAL_MIN
    } else {
        Duration::ZERO
    };
    (is_named && !is_reused_address).then_some((next, delay))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter of `members` is an address.
    fn report(cluster: u128, node: u64, members: &str) -> ReplicaReport {
        ReplicaReport {
            cluster: ClusterId(cluster),
            node,
            members: members.chars().map(String::from).zip(1..).collect(),
            member_ips: Vec::new(),
        }
    }

    #[test]
    fn a_cluster_is_adopted_only_if_the_seeds_name_it() {
        let at_once = Some(Duration::ZERO);
        // (name, seeds, the old cluster serves, the new one's members, seeds that lead to it, delay)
        for (name, seeds, is_serving, members, responding, want) in [
            ("an outage", "abc", false, "abc", 0, None),
            ("a restore", "abc", false, "abc", 2, at_once),
            ("a restore behind a service", "s", false, "abc", 1, at_once),
            ("a recovery", "abc", false, "a", 1, at_once),
            ("a reused address", "abc", false, "ayz", 1, None),
            ("the only seed is reused", "a", true, "ayz", 1, None),
            ("stale DNS", "abc", false, "x", 1, Some(STALE_DNS_MAX)),
            ("a moved service", "s", true, "xyz", 1, Some(CHECK_INTERVAL_MIN)),
        ] {
            let seeds: Vec<String> = seeds.chars().map(String::from).collect();
            let reports: Vec<_> = (1..=seeds.len() as u64)
                .map(|node| (node <= responding).then(|| report(2, node, members)))
                .collect();
            let next = successor(&seeds, &report(1, 1, "abc"), is_serving, &reports);
            assert_eq!(next.map(|(_, delay)| delay), want, "{name}");
        }
        let mixed = [Some(report(2, 1, "a")), Some(report(3, 1, "b"))];
        assert!(successor(&[], &report(1, 1, "abc"), false, &mixed).is_none());
    }
}

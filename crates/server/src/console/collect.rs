//! Collects the status reports of all members for the web console.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use prost::Message;
use quorate_api::v1;
use quorate_replica::ReportError;
use quorate_types::Member;
use tokio::time::Instant;

use super::history::Sample;
use super::report::{Report, Reporter};
use crate::cluster_status::{ClusterStatus, MemberStatus};
use crate::status_message::millis;

/// The reports of all members at one point in time. The maps are keyed by node id.
pub(super) struct ClusterReports {
    /// The node id of this replica; 0 until it is part of a cluster.
    pub(super) local_node: u64,
    pub(super) cluster: ClusterStatus,
    pub(super) reports: BTreeMap<u64, Result<Report, ReportError>>,
    /// The samples for the graphs, including those of members that have stopped responding.
    pub(super) samples: BTreeMap<u64, Vec<Sample>>,
    /// Oldest first.
    pub(super) leader_changes: Vec<v1::LeaderChange>,
}

impl ClusterReports {
    pub(super) fn report(&self, member: &MemberStatus) -> Option<&Report> {
        self.reports.get(&member.member.node_id)?.as_ref().ok()
    }

    /// Combines this replica's report with those of its peers.
    pub(super) fn new(own_report: Report, mut reports: BTreeMap<u64, Result<Report, ReportError>>) -> Self {
        let topology = own_report.status.topology.clone().unwrap_or_default();
        let local_node = topology.node_id;
        let mut members = topology.members.clone();
        // A replica that is bootstrapping, joining or removed is not in the member list.
        if members.iter().all(|member| member.node_id != local_node) {
            members.push(v1::MemberInfo {
                node_id: local_node,
                name: own_report.status.name.clone(),
                ..Default::default()
            });
        }
        reports.insert(local_node, Ok(own_report));
        let status_of = |member: v1::MemberInfo| {
            // A member that was added during this collection is skipped until the next one.
            let answer = match reports.get(&member.node_id)? {
                Ok(report) => Ok(report.status.clone()),
                Err(ReportError::Busy) => Ok(assumed_status(&member, &topology)),
                Err(ReportError::Unreachable(reason)) => Err(reason.clone()),
            };
            Some(MemberStatus { member, answer })
        };
        let mut replicas: Vec<_> = members.into_iter().filter_map(status_of).collect();
        replicas.sort_by_key(|replica| replica.member.node_id);
        Self {
            local_node,
            cluster: ClusterStatus { replicas },
            reports,
            samples: BTreeMap::new(),
            leader_changes: Vec::new(),
        }
    }
}

/// The status of a member that is running but sent no report. Its role comes from this replica's `topology`.
fn assumed_status(member: &v1::MemberInfo, topology: &v1::Topology) -> v1::StatusResponse {
    let role = match &topology.leader {
        Some(leader) if leader.node_id == member.node_id => v1::Role::Leader,
        _ if member.voter => v1::Role::Follower,
        _ => v1::Role::Learner,
    };
    v1::StatusResponse {
        role: role.into(),
        topology: Some(topology.clone()),
        ..Default::default()
    }
}

/// Collects reports. Keeps each member's last samples, so that its graphs remain visible when it fails.
#[derive(Default)]
pub(super) struct Collector {
    samples: BTreeMap<u64, (Instant, Vec<Sample>)>,
}

impl Collector {
    pub(super) async fn collect(&mut self, reporter: &Reporter<'_>) -> ClusterReports {
        let status = reporter.replica.status();
        let members = status.members.iter().map(|(member, _)| member);
        let mut requests = Vec::new();
        for peer in members.filter(|member| Some(member.node) != status.node) {
            requests.push(request(reporter, peer));
        }
        let mut reports = BTreeMap::new();
        for (node, received, mut report) in join_all(requests).await {
            if let Ok(report) = &mut report {
                self.samples
                    .insert(node, (received, std::mem::take(&mut report.samples)));
                let mut history = reporter.history();
                report
                    .leader_changes
                    .drain(..)
                    .for_each(|change| history.merge(change));
            }
            reports.insert(node, report);
        }
        self.samples.retain(|node, _| reports.contains_key(node));

        let mut own_report = reporter.report();
        let own_samples = std::mem::take(&mut own_report.samples);
        let leader_changes = std::mem::take(&mut own_report.leader_changes);
        let mut collected = ClusterReports::new(own_report, reports);
        collected.leader_changes = leader_changes;
        for (node, (received, samples)) in &self.samples {
            let since_ms = millis(received.elapsed());
            let aged = |sample: &Sample| Sample {
                age_ms: sample.age_ms.saturating_add(since_ms),
                ..sample.clone()
            };
            collected
                .samples
                .insert(*node, samples.iter().map(aged).collect());
        }
        collected.samples.insert(collected.local_node, own_samples);
        collected
    }
}

async fn request(reporter: &Reporter<'_>, peer: &Member) -> (u64, Instant, Result<Report, ReportError>) {
    let report = reporter.replica.report_of(peer).await.and_then(|bytes| {
        let malformed = |_| ReportError::Unreachable("its report cannot be decoded".to_owned());
        Report::decode(bytes.as_slice()).map_err(malformed)
    });
    (peer.node.0, Instant::now(), report)
}

/// A healthy cluster of `a`, `b` and `c` with `b` as leader, for tests to modify.
#[cfg(test)]
pub(super) mod example {
    use super::*;
    use crate::cluster_status::example::{member, status};

    pub(in crate::console) type Reports = BTreeMap<u64, Result<Report, ReportError>>;

    pub(in crate::console) fn report_of(reports: &mut Reports, node: u64) -> &mut Report {
        reports.get_mut(&node).unwrap().as_mut().unwrap()
    }

    /// The cluster as `a` sees it, after `change` has modified the reports.
    pub(in crate::console) fn cluster_with(change: impl FnOnce(&mut Reports)) -> ClusterReports {
        let report = |node: u64| {
            let role = if node == 2 {
                v1::Role::Leader
            } else {
                v1::Role::Follower
            };
            let mut status = status(node, role, 9, 1);
            status.topology.as_mut().unwrap().members = (1..=3).map(member).collect();
            let link = |node_id| v1::PeerStatus {
                node_id,
                linked: true,
                round_trip_us: 90,
                matched_index: if node == 2 { 9 } else { 0 },
            };
            status.peers = (1..=3).filter(|peer| *peer != node).map(link).collect();
            let report = Report {
                status,
                kv_bytes: 10,
                kv_quota_bytes: 100,
                ..Report::default()
            };
            (node, Ok(report))
        };
        let mut reports: Reports = (1..=3).map(report).collect();
        change(&mut reports);
        let own_report = reports.remove(&1).unwrap().unwrap();
        ClusterReports::new(own_report, reports)
    }
}

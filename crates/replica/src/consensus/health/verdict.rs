//! Decides from the replicas' reports which of them are degraded. No I/O.
//!
//! A replica is degraded if a *lasting* delay of its own is long enough to hurt, and four times the *worst* delay in
//! a majority without it. So a fault that all share blames nobody, and a verdict implies that the others can serve.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_types::NodeId;

use super::delays::{Delay, DelayReport, STALL};

/// Even equal disks can appear to differ by a factor of two, because a write may wait for the previous sync.
const SLOWER_BY: u32 = 4;
/// A disk may be this many times slower than a link, because the leader commits through the fastest disks.
const DISK_ALLOWANCE: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Disk,
    /// Its network or its CPU; a probe cannot tell them apart.
    Links,
}

/// A finding, with its evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) cause: Cause,
    pub(crate) delay: Duration,
    /// The worst delay in the best majority without the replica.
    pub(crate) others: Duration,
}

pub(super) struct Evidence<'a> {
    pub(super) voters: &'a BTreeSet<NodeId>,
    pub(super) leader: Option<NodeId>,
    /// The recent reports, including this replica's own.
    pub(super) reports: &'a BTreeMap<NodeId, DelayReport>,
    /// The delay of a link that is long enough to hurt.
    pub(super) link_limit: Duration,
}

impl Evidence<'_> {
    /// Whether `node` is degraded: its disk is slow, or it lacks quick links to a majority.
    pub(super) fn on_replica(&self, node: NodeId) -> Option<Verdict> {
        self.on_disk(node).or_else(|| {
            let to_peer = |peer: NodeId| match self.reports.contains_key(&peer) {
                true => self.link(node, peer).unwrap_or_default().lasting,
                false => Duration::MAX,
            };
            let to_majority = self.slowest_partner(self.voters_except([node]).map(to_peer))?;
            let verdict = self.compare(node, Cause::Links, to_majority, self.link_limit);
            verdict.filter(|_| !self.is_busy(node))
        })
    }

    /// Whether the link from `node` to `peer` is slow, although `peer` reports and a majority without `node` is quick.
    pub(super) fn on_link(&self, node: NodeId, peer: NodeId) -> Option<Verdict> {
        let delay = self.link(node, peer)?.lasting;
        let verdict = self.compare(node, Cause::Links, delay, self.link_limit);
        verdict.filter(|_| self.reports.contains_key(&peer) && !self.is_busy(node))
    }

    /// Whether the follower `node` cannot complete its clients' writes, while a majority without it can.
    pub(super) fn is_stalled(&self, node: NodeId) -> bool {
        let Some(leader) = self.leader.filter(|leader| *leader != node) else {
            return false;
        };
        let verdicts = [self.on_disk(node), self.on_link(node, leader)];
        verdicts.iter().flatten().any(|verdict| verdict.delay > STALL)
    }

    fn on_disk(&self, node: NodeId) -> Option<Verdict> {
        let delay = self.reports.get(&node)?.disk.lasting;
        self.compare(node, Cause::Disk, delay, self.link_limit * DISK_ALLOWANCE)
    }

    fn compare(&self, node: NodeId, cause: Cause, delay: Duration, limit: Duration) -> Option<Verdict> {
        if delay <= limit {
            return None;
        }
        let others = self.best_majority_without(node)?;
        (delay > others * SLOWER_BY).then_some(Verdict { cause, delay, others })
    }

    /// Probes wait behind entries and snapshots. The leader sends those, so it is busy if any other replica is.
    fn is_busy(&self, node: NodeId) -> bool {
        let is_leader = self.leader == Some(node);
        let mut busy = self.reports.iter().filter(|(_, report)| report.is_busy);
        busy.any(|(receiver, _)| {
            if is_leader {
                *receiver != node
            } else {
                *receiver == node
            }
        })
    }

    /// The worst delay that a commit would meet under the best leader other than `node`, without the help of `node`.
    fn best_majority_without(&self, node: NodeId) -> Option<Duration> {
        let worst_disk = |voter: NodeId| Some(self.reports.get(&voter)?.disk.worst);
        let under = |leader: NodeId| {
            let through = |peer: NodeId| Some(worst_disk(peer)?.max(self.link(leader, peer)?.worst));
            let partners = self.voters_except([node, leader]).filter_map(through);
            Some(worst_disk(leader)?.max(self.slowest_partner(partners)?))
        };
        self.voters_except([node]).filter_map(under).min()
    }

    /// The longest of the `delays` that a voter must wait for to have a majority. `None` if there are too few.
    fn slowest_partner(&self, delays: impl Iterator<Item = Duration>) -> Option<Duration> {
        let mut delays: Vec<Duration> = delays.collect();
        delays.sort_unstable();
        let partners = self.voters.len() / 2;
        delays.get(partners.checked_sub(1)?).copied()
    }

    /// The worse of the two directions. `None` if neither end has measured the link.
    fn link(&self, one: NodeId, other: NodeId) -> Option<Delay> {
        let measured = |(from, to): (NodeId, NodeId)| self.reports.get(&from)?.links.get(&to).copied();
        let directions = [(one, other), (other, one)].into_iter().filter_map(measured);
        directions.reduce(|there, back| Delay {
            lasting: there.lasting.max(back.lasting),
            worst: there.worst.max(back.worst),
        })
    }

    fn voters_except<const N: usize>(&self, excluded: [NodeId; N]) -> impl Iterator<Item = NodeId> {
        let voters = self.voters.iter().copied();
        voters.filter(move |voter| !excluded.contains(voter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads. Delays are in milliseconds, and are both lasting and the worst.
    #[derive(Default)]
    struct Case {
        size: u64,
        links: &'static [(u64, u64, u64)],
        disks: &'static [(u64, u64)],
        busy: &'static [u64],
        without_report: &'static [u64],
        /// These refuse each other's probes.
        refused: &'static [u64],
    }

    impl Case {
        /// The degraded nodes, and the stalled ones.
        fn judge(&self) -> (Vec<u64>, Vec<u64>) {
            let delay = |ms: u64| Delay {
                lasting: Duration::from_millis(ms),
                worst: Duration::from_millis(ms),
            };
            let link_ms = |from, to| {
                let listed = self.links.iter().find(|link| (link.0, link.1) == (from, to));
                listed.map_or(1, |link| link.2)
            };
            let report = |node: u64| DelayReport {
                disk: delay(
                    self.disks
                        .iter()
                        .find(|disk| disk.0 == node)
                        .map_or(1, |disk| disk.1),
                ),
                links: (1..=self.size)
                    .filter(|to| *to != node && !(self.refused.contains(&node) && self.refused.contains(to)))
                    .map(|to| (NodeId(to), delay(link_ms(node, to))))
                    .collect(),
                is_busy: self.busy.contains(&node),
                ..DelayReport::default()
            };
            let nodes = || 1..=self.size;
            let reporting = nodes().filter(|node| !self.without_report.contains(node));
            let evidence = Evidence {
                voters: &nodes().map(NodeId).collect(),
                leader: Some(NodeId(1)),
                reports: &reporting.map(|node| (NodeId(node), report(node))).collect(),
                link_limit: Duration::from_millis(100),
            };
            let degraded = nodes().filter(|node| evidence.on_replica(NodeId(*node)).is_some());
            let stalled = nodes().filter(|node| evidence.is_stalled(NodeId(*node)));
            (degraded.collect(), stalled.collect())
        }
    }

    fn of(size: u64, links: &'static [(u64, u64, u64)]) -> Case {
        Case {
            size,
            links,
            ..Case::default()
        }
    }

    const SLOW_LEADER: &[(u64, u64, u64)] = &[(2, 1, 300), (3, 1, 300)];

    #[test]
    fn only_an_outlier_beside_a_healthy_majority_is_blamed() {
        let disks = |disks| Case { disks, ..of(3, &[]) };
        let busy = |busy| Case {
            busy,
            ..of(3, SLOW_LEADER)
        };
        let refused = |refused| Case {
            refused,
            ..of(3, SLOW_LEADER)
        };
        let without = |without_report, case| Case {
            without_report,
            ..case
        };
        let cases: [(&str, Case, &[u64], &[u64]); 18] = [
            ("no fault", of(3, &[]), &[], &[]),
            ("slow towards the leader", of(3, SLOW_LEADER), &[1], &[]),
            (
                "slow from the leader",
                of(3, &[(1, 2, 300), (1, 3, 300)]),
                &[1],
                &[],
            ),
            (
                "the leader sends no report",
                without(&[1], of(3, SLOW_LEADER)),
                &[1],
                &[],
            ),
            ("too quick to hurt", of(3, &[(1, 2, 90), (1, 3, 90)]), &[], &[]),
            (
                "all are slow",
                of(3, &[(1, 2, 300), (1, 3, 300), (2, 3, 80)]),
                &[],
                &[],
            ),
            ("no other majority", without(&[3], of(3, SLOW_LEADER)), &[], &[]),
            ("the others refuse each other", refused(&[2, 3]), &[], &[]),
            ("two voters", of(2, &[(1, 2, 9_000)]), &[], &[]),
            ("a follower is catching up", busy(&[3]), &[], &[]),
            ("the leader only receives", busy(&[1]), &[1], &[]),
            ("one stuck link", of(3, &[(1, 3, 9_000)]), &[], &[3]),
            ("a slow disk", disks(&[(1, 900)]), &[], &[]),
            ("a very slow disk", disks(&[(2, 2_000)]), &[2], &[]),
            ("a hung disk", disks(&[(2, 9_000)]), &[2], &[2]),
            ("two hung disks", disks(&[(2, 9_000), (3, 9_000)]), &[], &[]),
            ("slow to two of four", of(5, SLOW_LEADER), &[], &[]),
            (
                "the same, with one dead",
                without(&[5], of(5, SLOW_LEADER)),
                &[1],
                &[],
            ),
        ];
        for (name, case, degraded, stalled) in cases {
            assert_eq!(case.judge(), (degraded.to_vec(), stalled.to_vec()), "{name}");
        }
    }
}

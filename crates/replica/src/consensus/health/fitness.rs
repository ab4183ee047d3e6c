//! How well another replica would lead. Every handover that Quorate chooses itself asks this.

use std::collections::BTreeSet;

use quorate_types::NodeId;

use super::delays::{DelayReport, STALL};
use super::table::HealthTable;
use crate::consensus::liveness::peer_table::PeerTable;

/// A leader that may stay hands over only to a replica that [is fit](Self::is_fit). One that must go takes the
/// greatest, so the fields are in the order of the harm that a successor does without them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fitness {
    responds: bool,
    /// Neither it nor the link to it is far slower than the others.
    is_quick: bool,
    /// It is not stopping, has enough memory and disk space, and has a working program if this replica has one.
    is_willing: bool,
    /// It has applied what this replica had a second ago. A successor serves only once it has applied its log.
    is_current: bool,
    /// It reaches as many voters as this replica. A voter that the leader cannot reach serves no client.
    reaches_voters: bool,
}

impl Fitness {
    pub(crate) const FIT: Self = Self {
        responds: true,
        is_quick: true,
        is_willing: true,
        is_current: true,
        reaches_voters: true,
    };

    pub(crate) fn of(
        node: NodeId,
        voters: &BTreeSet<NodeId>,
        health: &HealthTable,
        peers: &PeerTable,
    ) -> Self {
        let (responds, own) = (peers.live_boot(node).is_some(), health.own_candidacy());
        let state = health.state();
        let report = state.reports.get(&node).map(|(report, _)| report);
        let candidacy = report.and_then(|report| report.candidacy);
        let reached = |report: &DelayReport| {
            let links = voters.iter().filter_map(|voter| report.links.get(voter));
            links.filter(|delay| delay.lasting < STALL).count()
        };
        Self {
            responds,
            is_quick: !state.findings.degraded.contains_key(&node)
                && !state.findings.slow_links.contains_key(&node),
            is_willing: candidacy
                .is_none_or(|other| !other.declines && (other.has_program || !own.has_program)),
            is_current: candidacy.is_some_and(|other| Some(&other.applied) >= state.recently_applied.front()),
            reaches_voters: report.is_some_and(|report| reached(report) >= reached(&state.own_report)),
        }
    }

    pub(crate) fn is_fit(self) -> bool {
        self == Self::FIT
    }
}

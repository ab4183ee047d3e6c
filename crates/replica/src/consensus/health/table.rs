//! The measurements, reports and findings that the probes, the monitor and the rest of the replica share.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::{Mutex, MutexGuard};
use quorate_types::{Index, NodeId, Term};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::candidacy::Candidacy;
use super::delays::{DelayReport, LinkTimer};
use super::verdict::Verdict;

/// The names and values of the settings that must be equal on all replicas.
pub(crate) type SharedSettings = BTreeMap<String, String>;

pub(crate) struct HealthTable {
    pub(crate) own_settings: SharedSettings,
    own_candidacy: Box<dyn Fn() -> Candidacy + Send + Sync>,
    state: Mutex<State>,
    pub(super) report_received: Notify,
    pub(super) is_stalled: watch::Sender<bool>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) links: BTreeMap<NodeId, LinkTimer>,
    /// Each peer's last report, and when this replica asked for it.
    pub(super) reports: BTreeMap<NodeId, (DelayReport, Instant)>,
    /// From each peer's last report. Only the status reads them.
    pub(super) settings: BTreeMap<NodeId, SharedSettings>,
    pub(super) own_report: DelayReport,
    /// This replica's applied index at each sample of the last second, oldest first.
    pub(super) recently_applied: VecDeque<Index>,
    pub(super) findings: Findings,
}

/// What this replica concludes from the reports.
#[derive(Debug, Clone, Default)]
pub(crate) struct Findings {
    /// Leaves out peers without a liveness link, which are reported as unreachable.
    pub(crate) degraded: BTreeMap<NodeId, Verdict>,
    /// This replica's slow links that no degraded replica explains.
    pub(crate) slow_links: BTreeMap<NodeId, Verdict>,
    /// A degraded leader that stays, because replacing the previous one did not help.
    pub(crate) kept_leader: Option<NodeId>,
    /// A majority wants to replace the leader of this term.
    pub(super) replace_term: Option<Term>,
}

impl HealthTable {
    pub(crate) fn new(
        own_settings: SharedSettings,
        own_candidacy: impl Fn() -> Candidacy + Send + Sync + 'static,
    ) -> Self {
        Self {
            own_settings,
            own_candidacy: Box::new(own_candidacy),
            state: Mutex::default(),
            report_received: Notify::new(),
            is_stalled: watch::Sender::default(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn own_report(&self) -> DelayReport {
        DelayReport {
            candidacy: Some(self.own_candidacy()),
            ..self.state().own_report.clone()
        }
    }

    pub(crate) fn own_candidacy(&self) -> Candidacy {
        (self.own_candidacy)()
    }

    /// The last one that `peer` has reported.
    pub(crate) fn candidacy(&self, peer: NodeId) -> Option<Candidacy> {
        self.state().reports.get(&peer)?.0.candidacy
    }

    /// The value that `peer` has last reported for a shared setting.
    pub(crate) fn setting(&self, peer: NodeId, name: &str) -> Option<String> {
        self.state().settings.get(&peer)?.get(name).cloned()
    }

    pub(crate) fn findings(&self) -> Findings {
        self.state().findings.clone()
    }

    pub(crate) fn is_degraded(&self, node: NodeId) -> bool {
        self.state().findings.degraded.contains_key(&node)
    }

    pub(crate) fn must_replace_leader(&self, term: Term) -> bool {
        self.state().findings.replace_term == Some(term)
    }

    /// True while this follower cannot complete its clients' writes, and a majority without it can.
    pub(crate) fn is_stalled(&self) -> watch::Receiver<bool> {
        self.is_stalled.subscribe()
    }
}

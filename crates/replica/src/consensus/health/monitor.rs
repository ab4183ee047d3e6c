//! The task that samples this replica's delays, and turns the reports into [`Findings`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_store::Store;
use quorate_types::{Member, NodeId, Term};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::backoff::{Backoff, LeaderState};
use super::delays::{DelayReport, LoadMeter, SAMPLE_INTERVAL, Samples};
use super::probe::Prober;
use super::table::{Findings, HealthTable};
use super::verdict::Evidence;
use crate::base::profile::Timing;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::raft::instance::{Raft, member_name};
use crate::consensus::raft::types::leader_term_of;
use crate::consensus::term::LeaderTerm;
use crate::consensus::transport::peers::Peers;

/// A peer's report counts for this long, so that a verdict ends soon after the healthy majority does.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// Busy hosts pause processes for tens of milliseconds, and TCP needs 200 ms to resend a packet.
const LINK_LIMIT_MIN: Duration = Duration::from_millis(100);

pub(crate) struct HealthMonitor {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) timing: Timing,
    pub(crate) table: Arc<HealthTable>,
}

impl HealthMonitor {
    pub(crate) async fn run(self, stop: CancellationToken) {
        quorate_types::planted_bug!(DegradedLeaderStays => return;);
        let mut members = self.members.clone();
        let mut backoff = Backoff::new(Instant::now());
        loop {
            let nodes = self.other_members(&members.borrow_and_update());
            let mut probers = self.start_probers(&nodes);
            let is_stopped = tokio::select! {
                () = self.monitor(&mut backoff), if !nodes.is_empty() => true,
                is_closed = async { members.wait_for(|now| self.other_members(now) != nodes).await.is_err() } => is_closed,
                () = stop.cancelled() => true,
            };
            probers.shutdown().await;
            if is_stopped {
                return;
            }
            // The figures may concern a member that has left.
            self.publish(Findings::default(), false);
            *self.table.state() = Default::default();
        }
    }

    fn other_members(&self, members: &[Member]) -> BTreeSet<NodeId> {
        let nodes = members.iter().map(|member| member.node);
        nodes.filter(|node| *node != self.me).collect()
    }

    fn start_probers(&self, nodes: &BTreeSet<NodeId>) -> JoinSet<()> {
        let prober = |node: &NodeId| Prober {
            node: *node,
            members: self.members.clone(),
            peers: Arc::clone(&self.peers),
            table: Arc::clone(&self.table),
        };
        nodes.iter().map(|node| prober(node).run()).collect()
    }

    async fn monitor(&self, backoff: &mut Backoff) {
        let (mut disk, mut load) = (Samples::default(), LoadMeter::default());
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.sample(&mut disk, &mut load),
                () = self.table.report_received.notified() => {}
            }
            self.judge(backoff);
        }
    }

    fn sample(&self, disk: &mut Samples, load: &mut LoadMeter) {
        let unsynced_for = self.store.stats().oldest_unfinished.unwrap_or_default();
        let mut state = self.table.state();
        let links = state.links.iter_mut();
        let links = links.map(|(node, link)| (*node, link.sample(Instant::now())));
        state.own_report.links = links.collect();
        state.own_report.disk = disk.add(unsynced_for);
        state.own_report.is_busy = load.sample(self.peer_table.traffic.received.get());
    }

    fn judge(&self, backoff: &mut Backoff) {
        let (voters, leader_term) = self.voters_and_leader();
        let reports = self.recent_reports();
        let evidence = Evidence {
            voters: &voters,
            leader: leader_term.map(|leader_term| leader_term.leader),
            reports: &reports,
            link_limit: LINK_LIMIT_MIN
                .max(self.timing.suspicion_min())
                .max(self.timing.silence_floor()),
        };
        let mut findings = self.find_faults(&evidence);
        let mut wanted = None;
        if let Some(LeaderTerm { term, leader }) = leader_term {
            let opposes = |(node, report): (&NodeId, &DelayReport)| {
                *node != self.me && report.replace_term == Some(term)
            };
            let state = LeaderState {
                term,
                is_degraded: evidence.on_replica(leader).is_some(),
                is_opposed: reports.iter().any(opposes),
                committed: self
                    .raft
                    .metrics()
                    .borrow_watched()
                    .cluster_committed
                    .map(|last| last.index),
            };
            if backoff.should_replace(Instant::now(), state) {
                wanted = Some(term);
            } else if state.is_degraded && backoff.is_paused(Instant::now()) {
                findings.kept_leader = Some(leader);
            }
        }
        self.table.state().own_report.replace_term = wanted;
        findings.replace_term = wanted.filter(|term| self.majority_agrees(&evidence, *term));
        self.publish(findings, evidence.is_stalled(self.me));
    }

    /// During a change of voters there are none, and so no verdicts.
    fn voters_and_leader(&self) -> (BTreeSet<NodeId>, Option<LeaderTerm>) {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let voters = match &server.membership_config.membership().get_joint_config()[..] {
            [voters] => voters.clone(),
            _ => BTreeSet::new(),
        };
        (voters, leader_term_of(&server.vote))
    }

    fn recent_reports(&self) -> BTreeMap<NodeId, DelayReport> {
        let state = self.table.state();
        let reports = state.reports.iter();
        let recent = reports.filter(|(_, (_, asked_at))| asked_at.elapsed() < REPORT_TTL);
        let recent = recent.map(|(node, (report, _))| (*node, report.clone()));
        recent.chain([(self.me, state.own_report.clone())]).collect()
    }

    fn find_faults(&self, evidence: &Evidence<'_>) -> Findings {
        let mut linked = self.other_members(&self.members.borrow());
        linked.retain(|peer| self.peer_table.peer(*peer).connected_boot.is_some());
        let mut findings = Findings::default();
        for node in linked.iter().copied().chain([self.me]) {
            let verdict = evidence.on_replica(node);
            findings.degraded.extend(verdict.map(|verdict| (node, verdict)));
        }
        for peer in linked {
            let is_explained = [self.me, peer]
                .iter()
                .any(|end| findings.degraded.contains_key(end));
            let verdict = evidence.on_link(self.me, peer).filter(|_| !is_explained);
            findings.slow_links.extend(verdict.map(|verdict| (peer, verdict)));
        }
        findings
    }

    /// Whether enough followers want to replace the leader of `term`, given that this replica does. A follower that
    /// suspects the leader delays its appends, so it must not act alone.
    fn majority_agrees(&self, evidence: &Evidence<'_>, term: Term) -> bool {
        let wants_to = |voter: &NodeId| {
            let reported = evidence.reports.get(voter).and_then(|report| report.replace_term);
            *voter == self.me || reported == Some(term)
        };
        let followers = evidence
            .voters
            .iter()
            .filter(|voter| Some(**voter) != evidence.leader);
        followers.filter(|voter| wants_to(voter)).count() > evidence.voters.len() / 2
    }

    fn publish(&self, findings: Findings, is_stalled: bool) {
        let before = std::mem::replace(&mut self.table.state().findings, findings.clone());
        self.log_changes(&before, &findings);
        // A verdict implies that a majority can elect a leader without this replica as a candidate.
        let is_degraded = findings.degraded.contains_key(&self.me);
        if is_degraded != before.degraded.contains_key(&self.me) {
            self.raft.runtime_config().elect(!is_degraded);
        }
        let stalled = &self.table.is_stalled;
        stalled.send_if_modified(|old| std::mem::replace(old, is_stalled) != is_stalled);
    }

    fn log_changes(&self, before: &Findings, now: &Findings) {
        let name = |node: &NodeId| member_name(&self.raft, *node);
        for (node, verdict) in &now.degraded {
            if !before.degraded.contains_key(node) {
                tracing::warn!(
                    replica = %name(node),
                    cause = ?verdict.cause,
                    delay_ms = verdict.delay.as_millis(),
                    others_ms = verdict.others.as_millis(),
                    "a replica is degraded: it is far slower than a majority without it"
                );
            }
        }
        for node in before
            .degraded
            .keys()
            .filter(|node| !now.degraded.contains_key(node))
        {
            tracing::info!(replica = %name(node), "a replica no longer counts as degraded");
        }
    }
}

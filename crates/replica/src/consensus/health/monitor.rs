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

use super::backoff::Backoff;
use super::delays::{CommitMeter, DelayReport, LoadMeter, SAMPLE_INTERVAL, Samples, Tenure};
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
/// These span a second, which leaves time for a peer to apply an entry and to report that.
const APPLIED_SAMPLES: usize = 6;
/// Busy hosts pause processes for tens of milliseconds, and TCP needs 200 ms to resend a packet.
const LINK_LIMIT_MIN: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Meters {
    disk: Samples,
    load: LoadMeter,
    commits: CommitMeter,
}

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
            self.forget_all_but(&nodes);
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
        }
    }

    fn forget_all_but(&self, nodes: &BTreeSet<NodeId>) {
        self.publish(Findings::default(), false);
        let mut state = self.table.state();
        state.links.retain(|node, _| nodes.contains(node));
        state.reports.retain(|node, _| nodes.contains(node));
        state.settings.retain(|node, _| nodes.contains(node));
        state.own_report = DelayReport::default();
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
            peer_table: Arc::clone(&self.peer_table),
            table: Arc::clone(&self.table),
        };
        nodes.iter().map(|node| prober(node).run()).collect()
    }

    async fn monitor(&self, backoff: &mut Backoff) {
        let mut meters = Meters::default();
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.sample(&mut meters),
                () = self.table.report_received.notified() => {}
            }
            self.judge(backoff);
        }
    }

    fn sample(&self, meters: &mut Meters) {
        let now = Instant::now();
        let unsynced_for = self.store.stats().oldest_unfinished.unwrap_or_default();
        let is_stuck = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let committed = metrics.cluster_committed.map(|last| last.index);
            meters.commits.sample(now, committed, metrics.last_log_index)
        };
        let applied = self.table.own_candidacy().applied;
        let mut state = self.table.state();
        if state.recently_applied.len() == APPLIED_SAMPLES {
            state.recently_applied.pop_front();
        }
        state.recently_applied.push_back(applied);
        let links = state.links.iter_mut();
        let links = links.filter_map(|(node, link)| Some((*node, link.sample(now)?)));
        state.own_report.links = links.collect();
        state.own_report.disk = meters.disk.add(unsynced_for);
        state.own_report.is_busy = meters.load.sample(self.peer_table.traffic.received.get());
        state.own_report.is_stuck = is_stuck;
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
        if let Some(leader_term) = leader_term {
            self.judge_leader(leader_term, &evidence, backoff, &mut findings);
        }
        self.publish(findings, evidence.is_stalled(self.me));
    }

    fn judge_leader(
        &self,
        LeaderTerm { term, leader }: LeaderTerm,
        evidence: &Evidence<'_>,
        backoff: &mut Backoff,
        findings: &mut Findings,
    ) {
        let now = Instant::now();
        let is_degraded = evidence.on_replica(leader).is_some();
        let of_this_term = evidence.reports.values().filter(|report| report.term == term);
        let reported = of_this_term.fold(Tenure::default(), |longest, report| Tenure {
            age: longest.age.max(report.tenure.age),
            replacements: longest.replacements.max(report.tenure.replacements),
        });
        backoff.observe(now, term, is_degraded, reported);
        let tenure = backoff.tenure(now);

        let is_stuck = evidence
            .reports
            .get(&leader)
            .is_some_and(|report| report.is_stuck);
        let is_due = is_degraded && backoff.allows_replacement(now, is_stuck);
        if is_degraded && !is_due && tenure.replacements > 0 {
            findings.kept_leader = Some(leader);
        }
        // A degraded follower takes no part. Behind the leader's bad link it has the longest log, and would win.
        let wants_replacement = is_due && !findings.degraded.contains_key(&self.me);
        if wants_replacement && self.majority_agrees(evidence, term) {
            backoff.record_agreement(now);
            findings.replace_term = Some(term);
        }
        let report = &mut self.table.state().own_report;
        report.term = term;
        report.wants_replacement = wants_replacement;
        report.tenure = tenure;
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
            let report = evidence.reports.get(voter);
            *voter == self.me || report.is_some_and(|report| report.term == term && report.wants_replacement)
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

//! The replica's Prometheus metrics.
//!
//! Names and labels are listed in docs/reference/metrics.md, and change only with a changelog entry. Gauges
//! are computed from the status at each scrape.

use std::fmt::Write as _;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::leadership::ChangeReason;
use super::proposal_result::ProposalResult;
use super::unavailable::Unavailable;

pub(crate) struct Metrics {
    registry: Registry,
    leader_changes: Family<ReasonLabel, Counter>,
    proposals: Family<ResultLabel, Counter>,
    proposal_seconds: Histogram,
    orphans: OrphanCounters,
    late_renewals: Counter,
    planning: PlanningMetrics,
    applies: ApplyCounters,
}

/// etcd's default for `--warning-apply-duration`.
const SLOW_APPLY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Default)]
pub(crate) struct ApplyCounters {
    puts: Counter,
    deletes: Counter,
    slow: Counter,
}

impl ApplyCounters {
    pub(crate) fn record_puts(&self, count: usize) {
        self.puts.inc_by(count as u64);
    }

    pub(crate) fn record_deletes(&self, count: u64) {
        self.deletes.inc_by(count);
    }

    pub(crate) fn record_apply(&self, took: Duration) {
        if took > SLOW_APPLY {
            self.slow.inc();
        }
    }
}

/// Metrics of the planner, which runs while this replica leads.
#[derive(Debug, Clone)]
pub(crate) struct PlanningMetrics {
    seconds: Histogram,
    moves: Counter,
}

impl PlanningMetrics {
    pub(crate) fn record_run(&self, took: Duration, moves: usize) {
        self.seconds.observe(took.as_secs_f64());
        self.moves.inc_by(moves as u64);
    }
}

/// Counts orphaned leases (those whose holder's connection broke), by outcome.
#[derive(Debug, Clone, Default)]
pub(crate) struct OrphanCounters {
    revoked: Counter,
    renewed: Counter,
    spared: Counter,
}

impl OrphanCounters {
    /// Counts leases that this leader revoked early.
    pub(crate) fn count_revoked(&self, leases: usize) {
        self.revoked.inc_by(leases as u64);
    }

    /// Counts leases whose holder reconnected within the grace period.
    pub(crate) fn count_renewed(&self, leases: usize) {
        self.renewed.inc_by(leases as u64);
    }

    /// Counts leases whose early expiry was skipped because many connections broke at once.
    pub(crate) fn count_spared(&self, leases: usize) {
        self.spared.inc_by(leases as u64);
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabel {
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabel {
    outcome: &'static str,
}

/// The values of the `result` label that [`Metrics::record_proposal`] uses.
const PROPOSAL_RESULTS: [&str; 6] = [
    "accepted",
    "refused",
    "not_leader",
    "outcome_unknown",
    "limited",
    "not_executed",
];

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix("quorate");
        let leader_changes = Family::default();
        registry.register(
            "leader_changes",
            "Leader changes seen by this replica, by reason",
            leader_changes.clone(),
        );
        for reason in [
            ChangeReason::Formation,
            ChangeReason::Crash,
            ChangeReason::Timeout,
            ChangeReason::Transfer,
        ] {
            // Create each series at 0, so that alerts see its first increment.
            let _ = leader_changes.get_or_create(&ReasonLabel {
                reason: reason.name(),
            });
        }
        let proposals = Family::default();
        registry.register(
            "proposals",
            "Commands submitted to this replica for proposal, by result",
            proposals.clone(),
        );
        for result in PROPOSAL_RESULTS {
            let _ = proposals.get_or_create(&ResultLabel { result });
        }
        // 100 microseconds to about 6.5 seconds.
        let proposal_seconds = Histogram::new(exponential_buckets(0.000_1, 2.0, 17));
        registry.register(
            "proposal_seconds",
            "Time from submitting a command to its result, on the replica that proposed it",
            proposal_seconds.clone(),
        );
        let family = Family::<OutcomeLabel, Counter>::default();
        registry.register(
            "lease_orphans",
            "etcd leases whose holder's connection broke, by outcome",
            family.clone(),
        );
        let orphans = |outcome| family.get_or_create_owned(&OutcomeLabel { outcome });
        let orphans = OrphanCounters {
            revoked: orphans("revoked"),
            renewed: orphans("renewed"),
            spared: orphans("spared"),
        };
        let late_renewals = Counter::default();
        registry.register(
            "late_session_renewals",
            "Renewals of worker sessions for which this leader has waited over half of their TTL",
            late_renewals.clone(),
        );
        let planning = PlanningMetrics {
            // 20 microseconds to about 0.6 seconds.
            seconds: Histogram::new(exponential_buckets(0.000_02, 2.0, 16)),
            moves: Counter::default(),
        };
        registry.register(
            "planning_seconds",
            "Duration of each planner run while this replica is the leader",
            planning.seconds.clone(),
        );
        registry.register(
            "planned_moves",
            "Assignments moved between workers by this replica's planner",
            planning.moves.clone(),
        );
        let applies = ApplyCounters::default();
        registry.register(
            "kv_puts",
            "Puts of etcd keys that this replica has applied",
            applies.puts.clone(),
        );
        registry.register(
            "kv_deletes",
            "Deletes of etcd keys that this replica has applied: one for each range, and for each key of an ended lease",
            applies.deletes.clone(),
        );
        registry.register(
            "slow_applies",
            "Log entries that took more than 100 ms to apply",
            applies.slow.clone(),
        );
        Self {
            applies,
            registry,
            leader_changes,
            proposals,
            proposal_seconds,
            orphans,
            late_renewals,
            planning,
        }
    }

    pub(crate) fn applies(&self) -> ApplyCounters {
        self.applies.clone()
    }

    pub(crate) fn planning(&self) -> PlanningMetrics {
        self.planning.clone()
    }

    pub(crate) fn late_renewals(&self) -> Counter {
        self.late_renewals.clone()
    }

    pub(crate) fn orphans(&self) -> OrphanCounters {
        self.orphans.clone()
    }

    pub(crate) fn record_leader_change(&self, reason: ChangeReason) {
        self.leader_changes
            .get_or_create(&ReasonLabel {
                reason: reason.name(),
            })
            .inc();
    }

    pub(crate) fn record_proposal(&self, took: Duration, outcome: &Result<ProposalResult, Unavailable>) {
        let result = match outcome {
            Ok(ProposalResult { outcome: Ok(_), .. }) => "accepted",
            Ok(ProposalResult { outcome: Err(_), .. }) => "refused",
            Err(Unavailable::NotLeader { .. }) => "not_leader",
            Err(Unavailable::OutcomeUnknown) => "outcome_unknown",
            Err(Unavailable::Overloaded { .. } | Unavailable::TooLarge { .. }) => "limited",
            Err(Unavailable::TimedOut | Unavailable::Stopped) => "not_executed",
        };
        self.proposals.get_or_create(&ResultLabel { result }).inc();
        if outcome.is_ok() {
            self.proposal_seconds.observe(took.as_secs_f64());
        }
    }

    /// Renders `gauges` and then the counters in the Prometheus text format.
    pub(crate) fn render(&self, gauges: &[Gauge]) -> String {
        let mut text = String::new();
        for gauge in gauges {
            let _ = gauge.write(&mut text);
        }
        let _ = encode(&mut text, &self.registry);
        text
    }
}

/// A metric whose values are computed at each scrape.
pub(crate) struct Gauge {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// The label and value of each series. The label may be empty.
    pub(crate) values: Vec<(String, f64)>,
}

impl Gauge {
    pub(crate) fn single(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            name,
            help,
            values: vec![(String::new(), value)],
        }
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        writeln!(text, "# HELP quorate_{} {}.", self.name, self.help)?;
        writeln!(text, "# TYPE quorate_{} gauge", self.name)?;
        for (label, value) in &self.values {
            if label.is_empty() {
                writeln!(text, "quorate_{} {value}", self.name)?;
            } else {
                writeln!(text, "quorate_{}{{{label}}} {value}", self.name)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_the_documented_names() {
        let metrics = Metrics::new();
        metrics.record_leader_change(ChangeReason::Crash);
        metrics.record_proposal(Duration::from_millis(1), &Err(Unavailable::OutcomeUnknown));
        metrics.orphans().count_revoked(2);
        metrics.applies().record_puts(3);
        metrics.applies().record_apply(SLOW_APPLY);
        metrics.applies().record_apply(2 * SLOW_APPLY);
        metrics.planning().record_run(Duration::from_millis(1), 3);
        let gauges = [
            Gauge::single("term", "The highest term seen", 7.0),
            Gauge {
                name: "peer_linked",
                help: "1 if the liveness link to the peer is up, otherwise 0",
                values: vec![("peer=\"b\"".to_owned(), 1.0)],
            },
        ];
        let text = metrics.render(&gauges);
        for line in [
            "quorate_leader_changes_total{reason=\"crash\"} 1",
            "quorate_leader_changes_total{reason=\"transfer\"} 0",
            "quorate_proposals_total{result=\"outcome_unknown\"} 1",
            "quorate_proposals_total{result=\"accepted\"} 0",
            "quorate_proposals_total{result=\"limited\"} 0",
            "quorate_lease_orphans_total{outcome=\"revoked\"} 2",
            "quorate_lease_orphans_total{outcome=\"renewed\"} 0",
            "quorate_lease_orphans_total{outcome=\"spared\"} 0",
            "quorate_planned_moves_total 3",
            "quorate_planning_seconds_count 1",
            "quorate_kv_puts_total 3",
            "quorate_slow_applies_total 1",
            "quorate_term 7",
            "quorate_peer_linked{peer=\"b\"} 1",
            "# EOF",
        ] {
            assert!(
                text.lines().any(|have| have == line),
                "{line} is missing in\n{text}"
            );
        }
    }
}

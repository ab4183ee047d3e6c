//! The results of a failover benchmark.
//!
//! Each round injects one fault and measures the write outage. A figure that was not measured is `None`.

use crate::outage::Outage;
use crate::percentile::{Percentiles, milliseconds};
use crate::phases::{PhaseTimes, phase_percentiles};
use crate::quorate::SYSTEM_NAME;
use crate::round::RoundResult;

/// The text of the fault column in the results of `--restart-time`.
pub(crate) const RESTART_LABEL: &str = "restart";

/// Everything that a run measured.
#[derive(Debug, Clone, Default)]
pub struct FailoverReport {
    /// One for each system and fault.
    pub results: Vec<FaultResult>,
    /// The environment and settings of the run.
    pub environment: RunEnvironment,
    /// Why the run ended early, if it did. The results then cover the rounds completed so far.
    pub aborted: Option<String>,
}

/// The environment and settings of a run.
#[derive(Debug, Clone, Default)]
pub struct RunEnvironment {
    /// Members of each system.
    pub replicas: usize,
    /// The replicas' timeout profile, or `None` for the default.
    pub profile: Option<String>,
    /// Objects in the catalog.
    pub objects: u64,
    /// Megabytes of filler data (ballast) that were loaded to enlarge the state.
    pub ballast_mb: u64,
    /// The time between two writes.
    pub write_interval_ms: u64,
    /// The commit of the source.
    pub commit: String,
    /// The number of processor cores.
    pub cores: usize,
    /// The machine's one-minute load average before the run.
    pub load_before: Option<f64>,
    /// The load average after the run.
    pub load_after: Option<f64>,
    /// The type of file system that holds the replicas' data.
    pub file_system: Option<String>,
    /// When the run ended, Unix milliseconds.
    pub at_unix_ms: u64,
}

/// The figures of one round in milliseconds, for investigating outliers.
#[derive(Debug, Clone)]
pub struct RoundFigures {
    /// The length of the client's write outage.
    pub outage_ms: f64,
    /// The start of the outage relative to the fault. Negative if it began before the fault.
    pub outage_start_ms: f64,
    /// The length of the machine's longest stall, or 0 if it did not stall.
    pub longest_stall_ms: f64,
    /// From the fault to each phase of the failover.
    pub phases_ms: Vec<(String, f64)>,
}

impl RoundFigures {
    fn from_round(round: &RoundResult) -> Option<Self> {
        let outage = round.outage?;
        let phases = round.phases.iter();
        Some(Self {
            outage_ms: milliseconds(outage.duration_ns),
            outage_start_ms: if outage.start_ns < round.fault_ns {
                -milliseconds(round.fault_ns - outage.start_ns)
            } else {
                milliseconds(outage.start_ns - round.fault_ns)
            },
            longest_stall_ms: milliseconds(round.longest_stall_ns),
            phases_ms: phases
                .map(|(name, ns)| (name.clone(), milliseconds(*ns)))
                .collect(),
        })
    }
}

/// The figures of one system under one fault.
#[derive(Debug, Clone)]
pub struct FaultResult {
    /// `quorate`, or `etcd-HEARTBEAT-ELECTION` with both timeouts in milliseconds.
    pub system: String,
    /// The fault, or `restart`.
    pub fault: String,
    /// Rounds that were run.
    pub rounds: u64,
    /// The rounds that recovered, in chronological order.
    pub recovered_rounds: Vec<RoundFigures>,
    /// The percentiles of their outages.
    pub outage_ms: Option<Percentiles>,
    /// The number of rounds in which the machine did not stall for 10 ms or more.
    pub stall_free_rounds: u64,
    /// The percentiles of the outages in the stall-free rounds.
    pub stall_free_outage_ms: Option<Percentiles>,
    /// Milliseconds from the fault to each phase, in order of time.
    pub phases_ms: Vec<(String, Percentiles)>,
    /// Writes that were sent.
    pub writes: u64,
    /// Writes that ended with an error.
    pub failed_calls: u64,
    /// The error of the first failed call.
    pub first_failure: Option<String>,
    /// Acknowledged writes that are missing.
    pub lost: u64,
    /// How many times writes were applied again after the first time.
    pub duplicated: u64,
    /// Rounds in which no write sent after the fault was acknowledged.
    pub unrecovered: u64,
    /// Rounds in which the Raft term rose by more than one: an election failed, or leadership changed again.
    pub extra_election_rounds: u64,
    /// Writes that were sent more than a millisecond late, or never.
    pub late_sends: u64,
    /// The longest delay in sending a write, in milliseconds.
    pub max_send_delay_ms: f64,
    /// The leader's resident memory at the fault, in megabytes: the maximum over all rounds.
    pub leader_mb: Option<u64>,
}

impl FaultResult {
    pub(crate) fn of_rounds(system: &str, fault: &str, rounds: &[RoundResult]) -> Self {
        let outages_ns: Vec<u64> = rounds.iter().filter_map(RoundResult::outage_ns).collect();
        let stall_free: Vec<_> = rounds
            .iter()
            .filter(|round| round.longest_stall_ns == 0)
            .collect();
        let stall_free_ns: Vec<u64> = stall_free.iter().filter_map(|round| round.outage_ns()).collect();
        let phases: Vec<PhaseTimes> = rounds.iter().map(|round| round.phases.clone()).collect();
        let max_send_delay_ns = rounds.iter().map(|round| round.max_send_delay_ns).max();
        let sum = |field: fn(&RoundResult) -> u64| rounds.iter().map(field).sum();
        Self {
            system: system.to_owned(),
            fault: fault.to_owned(),
            rounds: rounds.len() as u64,
            recovered_rounds: rounds.iter().filter_map(RoundFigures::from_round).collect(),
            outage_ms: Percentiles::of_ns(&outages_ns),
            stall_free_rounds: stall_free.len() as u64,
            stall_free_outage_ms: Percentiles::of_ns(&stall_free_ns),
            phases_ms: phase_percentiles(&phases),
            writes: sum(|round| round.writes),
            failed_calls: sum(|round| round.failed),
            first_failure: rounds.iter().find_map(|round| round.first_failure.clone()),
            lost: sum(|round| round.anomalies.lost),
            duplicated: sum(|round| round.anomalies.duplicated),
            unrecovered: sum(|round| u64::from(round.outage.is_none())),
            extra_election_rounds: sum(|round| u64::from(round.had_extra_election)),
            late_sends: sum(|round| round.late_sends),
            max_send_delay_ms: milliseconds(max_send_delay_ns.unwrap_or(0)),
            leader_mb: rounds.iter().filter_map(|round| round.leader_mb).max(),
        }
    }

    pub(crate) fn of_restarts(system: &str, durations_ns: Vec<u64>) -> Self {
        let rounds = durations_ns.into_iter().map(|duration_ns| RoundResult {
            outage: Some(Outage {
                start_ns: 0,
                duration_ns,
            }),
            ..RoundResult::default()
        });
        Self::of_rounds(system, RESTART_LABEL, &rounds.collect::<Vec<_>>())
    }

    /// Whether no write failed, was lost or was duplicated, and every round recovered.
    fn is_clean(&self) -> bool {
        self.failed_calls == 0 && self.lost == 0 && self.duplicated == 0 && self.unrecovered == 0
    }
}

impl FailoverReport {
    /// Whether the run completed and Quorate kept its guarantees in every round. etcd's results are only
    /// reported: it has no request ids, so its client's retries can duplicate writes.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        let mut quorate = self.results.iter().filter(|result| result.system == SYSTEM_NAME);
        self.aborted.is_none() && quorate.all(FaultResult::is_clean)
    }

    /// The ratio of each other system's median outage to Quorate's, as (system, fault, ratio).
    #[must_use]
    pub fn ratios(&self) -> Vec<(String, String, f64)> {
        let median =
            |result: &FaultResult| result.outage_ms.map(|outage| outage.p50).filter(|p50| *p50 > 0.0);
        let others = self.results.iter().filter(|result| result.system != SYSTEM_NAME);
        let ratio = |other: &FaultResult| {
            let is_quorate =
                |quorate: &&FaultResult| quorate.system == SYSTEM_NAME && quorate.fault == other.fault;
            let quorate = median(self.results.iter().find(is_quorate)?)?;
            Some((
                other.system.clone(),
                other.fault.clone(),
                median(other)? / quorate,
            ))
        };
        others.filter_map(ratio).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::checker::Anomalies;

    pub(crate) fn fault_result(system: &str, fault: &str, outages_ms: &[u64]) -> FaultResult {
        let phase = |ms: u64| {
            vec![
                ("detected".to_owned(), ms * 200_000),
                ("client".to_owned(), ms * 1_000_000),
            ]
        };
        let round = |ms: &u64| RoundResult {
            outage: Some(Outage {
                start_ns: 98_000_000,
                duration_ns: ms * 1_000_000,
            }),
            fault_ns: 100_000_000,
            phases: if system == "quorate" {
                phase(*ms)
            } else {
                Vec::new()
            },
            writes: 1_000,
            late_sends: 2,
            max_send_delay_ns: 1_500_000,
            leader_mb: Some(40),
            ..RoundResult::default()
        };
        FaultResult::of_rounds(system, fault, &outages_ms.iter().map(round).collect::<Vec<_>>())
    }

    #[test]
    fn rounds_are_summed() {
        let rounds = [
            RoundResult {
                outage: Some(Outage {
                    start_ns: 0,
                    duration_ns: 9_000_000,
                }),
                writes: 10,
                failed: 1,
                first_failure: Some("late".to_owned()),
                ..RoundResult::default()
            },
            RoundResult {
                outage: None,
                writes: 20,
                anomalies: Anomalies {
                    lost: 2,
                    duplicated: 3,
                },
                had_extra_election: true,
                longest_stall_ns: 12_000_000,
                ..RoundResult::default()
            },
        ];
        let result = FaultResult::of_rounds("quorate", "kill", &rounds);
        assert_eq!(
            (
                result.rounds,
                result.writes,
                result.failed_calls,
                result.lost,
                result.duplicated
            ),
            (2, 30, 1, 2, 3)
        );
        assert_eq!(
            (
                result.unrecovered,
                result.extra_election_rounds,
                result.recovered_rounds.len()
            ),
            (1, 1, 1)
        );
        assert_eq!(result.first_failure.as_deref(), Some("late"));
        assert_eq!(
            (
                result.stall_free_rounds,
                result.stall_free_outage_ms.map(|outage| outage.max)
            ),
            (1, Some(9.0)),
            "the machine stalled in the other round"
        );
    }

    #[test]
    fn only_quorate_results_decide_whether_a_run_is_clean() {
        let clean = FailoverReport {
            results: vec![fault_result("quorate", "kill", &[9])],
            ..FailoverReport::default()
        };
        assert!(clean.is_clean());
        type Change = fn(&mut FailoverReport);
        let cases: &[(&str, Change, bool)] = &[
            (
                "a failed call",
                |report| report.results[0].failed_calls = 1,
                false,
            ),
            ("a lost write", |report| report.results[0].lost = 1, false),
            (
                "a duplicated write",
                |report| report.results[0].duplicated = 1,
                false,
            ),
            ("no recovery", |report| report.results[0].unrecovered = 1, false),
            (
                "aborted",
                |report| report.aborted = Some("the disk is full".to_owned()),
                false,
            ),
            ("a late send", |report| report.results[0].late_sends = 1, true),
            (
                "a duplicated write in etcd",
                |report| {
                    let mut etcd = fault_result("etcd-10-50", "kill", &[99]);
                    etcd.duplicated = 1;
                    report.results.push(etcd);
                },
                true,
            ),
        ];
        for (name, change, want) in cases {
            let mut report = clean.clone();
            change(&mut report);
            assert_eq!(report.is_clean(), *want, "{name}");
        }
    }

    #[test]
    fn ratios_compare_median_outages_under_the_same_fault() {
        let results = vec![
            fault_result("quorate", "kill", &[10, 10, 70]),
            fault_result("quorate", "stop", &[500]),
            fault_result("etcd-10-50", "kill", &[80, 90, 100]),
            fault_result("etcd-100-1000", "stop", &[1_500]),
            fault_result("etcd-100-1000", "term", &[2]),
        ];
        let ratios = FailoverReport {
            results,
            ..FailoverReport::default()
        }
        .ratios();
        let want = [("etcd-10-50", "kill", 9.0), ("etcd-100-1000", "stop", 3.0)];
        assert_eq!(
            ratios,
            want.map(|(system, fault, ratio)| (system.to_owned(), fault.to_owned(), ratio))
        );
    }
}

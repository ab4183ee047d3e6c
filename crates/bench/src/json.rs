//! Formats the failover benchmark's report as JSON lines, one per system and fault. The keys are stable, so
//! some differ from the names of their fields: `gap_ms` is the write outage.

use serde_json::{Map, Value, json};

use crate::percentile::Percentiles;
use crate::report::{FailoverReport, FaultResult, RoundFigures, RunEnvironment};

impl FailoverReport {
    /// One newline-terminated line for each system and fault.
    #[must_use]
    pub fn json_lines(&self) -> String {
        self.results
            .iter()
            .map(|result| line(result, &self.environment).to_string() + "\n")
            .collect()
    }
}

fn line(result: &FaultResult, environment: &RunEnvironment) -> Value {
    let phases = result
        .phases_ms
        .iter()
        .map(|(name, percentiles)| (name.clone(), percentiles.json()));
    json!({
        "system": result.system,
        "fault": result.fault,
        "rounds": result.rounds,
        "gap_ms": result.outage_ms.map(Percentiles::json),
        "calm_rounds": result.stall_free_rounds,
        "calm_gap_ms": result.stall_free_outage_ms.map(Percentiles::json),
        "phases_ms": phases.collect::<Map<String, Value>>(),
        "writes": result.writes,
        "failed_calls": result.failed_calls,
        "lost": result.lost,
        "doubled": result.duplicated,
        "unrecovered": result.unrecovered,
        "unrest": result.extra_election_rounds,
        "late_sends": result.late_sends,
        "latest_send_ms": result.max_send_delay_ms,
        "leader_mb": result.leader_mb,
        "replicas": environment.replicas,
        "profile": environment.profile,
        "objects": environment.objects,
        "ballast_mb": environment.ballast_mb,
        "write_interval_ms": environment.write_interval_ms,
        "load": { "before": environment.load_before, "after": environment.load_after, "cores": environment.cores },
        "file_system": environment.file_system,
        "commit": environment.commit,
        "at_unix_ms": environment.at_unix_ms,
        "each": result.recovered_rounds.iter().map(round_json).collect::<Vec<Value>>(),
    })
}

fn round_json(round: &RoundFigures) -> Value {
    let phases = round.phases_ms.iter().map(|(name, ms)| (name.clone(), json!(ms)));
    json!({
        "gap_ms": round.outage_ms,
        "gap_from_ms": round.outage_start_ms,
        "paused_ms": round.longest_stall_ms,
        "steps_ms": phases.collect::<Map<String, Value>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::fault_result;

    #[test]
    fn json_line_has_the_expected_fields() {
        let environment = RunEnvironment {
            replicas: 3,
            objects: 1_000,
            commit: "abc".to_owned(),
            load_before: Some(0.5),
            cores: 2,
            ..RunEnvironment::default()
        };
        let results = vec![
            fault_result("quorate", "kill", &[8, 9, 40]),
            fault_result("etcd-10-50", "kill", &[]),
        ];
        let lines = FailoverReport {
            results,
            environment,
            aborted: None,
        }
        .json_lines();
        let lines: Vec<Value> = lines
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect();
        assert_eq!(lines.len(), 2);
        assert_eq!(lines[0]["system"], "quorate");
        assert_eq!(
            lines[0]["gap_ms"],
            json!({ "p50": 9.0, "p90": 40.0, "p99": 40.0, "max": 40.0 })
        );
        let each = json!({ "gap_ms": 8.0, "gap_from_ms": -2.0, "paused_ms": 0.0,
            "steps_ms": { "detected": 1.6, "client": 8.0 } });
        assert_eq!(lines[0]["each"][0], each);
        assert_eq!(lines[0]["phases_ms"]["detected"]["p50"], json!(1.8));
        assert_eq!(
            lines[0]["load"],
            json!({ "before": 0.5, "after": null, "cores": 2 })
        );
        assert_eq!(lines[1]["gap_ms"], Value::Null);
        for key in [
            "fault",
            "rounds",
            "failed_calls",
            "lost",
            "doubled",
            "objects",
            "ballast_mb",
            "commit",
        ] {
            assert!(!lines[0][key].is_null(), "{key}");
        }
    }
}

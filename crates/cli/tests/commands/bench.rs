//! Tests that `quorate bench` reports its figures and loses no writes. The tests assert no speeds, which
//! depend on the machine. In its output, a "gap" is the outage that a client sees during a failover.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

fn bench_failover(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["bench", "failover"]).args(arguments);
    command.output().expect("the binary runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn json_lines(path: &Path) -> Vec<Value> {
    let lines = std::fs::read_to_string(path).expect("the file was written");
    lines
        .lines()
        .map(|line| serde_json::from_str(line).expect("a line of JSON"))
        .collect()
}

#[test]
fn one_round_of_each_fault_loses_no_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let json = directory.path().join("results.json");
    let path = json.display().to_string();
    let output = bench_failover(&[
        "--fault",
        "kill,term",
        "--fault",
        "stop,transfer,none",
        "--rounds",
        "1",
        "--objects",
        "100",
        "--ballast-mb",
        "1",
        "--write-interval-ms",
        "50",
        "--restart-time",
        "--commit",
        "abc",
        "--json",
        &path,
    ]);
    let printed = format!("{}\n{}", text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{printed}");
    let lines = json_lines(&json);
    let faults: Vec<&str> = lines.iter().filter_map(|line| line["fault"].as_str()).collect();
    assert_eq!(
        faults,
        ["kill", "term", "stop", "transfer", "none", "restart"],
        "{printed}"
    );
    for line in &lines {
        assert_eq!(line["system"], "quorate");
        assert!(
            line["gap_ms"]["p50"].as_f64().is_some_and(|gap| gap > 0.0),
            "{line}"
        );
        // `lost` and `doubled` count the writes that were lost or applied twice.
        for count in ["failed_calls", "lost", "doubled", "unrecovered"] {
            assert_eq!(line[count], 0, "{count}: {line}");
        }
        assert_eq!(
            (&line["objects"], &line["ballast_mb"], &line["commit"]),
            (&100.into(), &1.into(), &"abc".into())
        );
    }
    let kill = &lines[0];
    assert_eq!(kill["rounds"], 1);
    assert!(kill["writes"].as_u64().is_some_and(|writes| writes > 4), "{kill}");
    // On a slow machine, silence or a timeout can start the election, and the earlier phases are then absent.
    // The tests of `quorate-replica` check every phase on a paused clock.
    for phase in ["elected", "first_commit", "client"] {
        assert!(
            kill["phases_ms"][phase]["p50"]
                .as_f64()
                .is_some_and(|ms| ms > 0.0),
            "{phase}: {kill}"
        );
    }
    let table = text(&output.stdout);
    assert!(table.starts_with("outage in ms, as the client saw"), "{table}");
    assert!(
        table.contains("quorate kill: ms from the fault to each phase"),
        "{table}"
    );
}

#[test]
fn timestamp_benchmark_reports_rates_and_the_failover_outage() {
    let line = run_json(&["timestamps", "--seconds", "1", "--streams", "4", "--deaths", "1"]);
    for figure in ["batched_per_s", "requests_per_s"] {
        assert!(line[figure].as_u64().is_some_and(|per_s| per_s > 0), "{line}");
    }
    assert!(
        line["gap_ms"]["p50"].as_f64().is_some_and(|gap| gap > 0.0),
        "{line}"
    );
}

fn run_json(arguments: &[&str]) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.arg("bench").args(arguments).args(["--output", "json"]);
    let output = command.output().expect("the binary runs");
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("a line of JSON")
}

#[test]
fn session_benchmark_resumes_every_session_after_a_failover() {
    let size = ["--sessions", "60", "--connections", "6"];
    let time = ["--keep-alive-ms", "1000", "--seconds", "1"];
    let line = run_json(&[&["sessions"], &size[..], &time[..]].concat());
    assert_eq!(
        (&line["sessions"], &line["lost"]),
        (&60.into(), &0.into()),
        "{line}"
    );
    let buckets = line["resumed_per_100_ms"].as_array().expect("a histogram");
    let resumed: u64 = buckets.iter().filter_map(Value::as_u64).sum();
    assert_eq!(resumed, 60, "{line}");
    assert_eq!(line["cores"].as_array().map(Vec::len), Some(3), "{line}");
}

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn small_worker_benchmark_fills_the_cluster_and_fails_over() {
    let size = ["--collections", "6", "--segments", "60"];
    let workers = ["--workers", "8", "--query-nodes", "3", "--rounds", "1"];
    let line = run_json(&[&["workers"], &size[..], &workers[..]].concat());
    assert_eq!(
        (&line["segments"], &line["wrong"]),
        (&60.into(), &0.into()),
        "{line}"
    );
    // `left` counts the segments of the worker that the benchmark kills; `wrong` counts failed checks.
    assert!(line["left"].as_u64().is_some_and(|left| left > 0), "{line}");
    // Only check that the figure exists: with so few segments, it is mostly measurement noise.
    assert!(line["bytes_per_segment"].is_u64(), "{line}");
    for state in ["empty", "filled"] {
        let gap = &line["gap_ms"][state]["p50"];
        assert!(gap.as_f64().is_some_and(|gap| gap > 0.0), "{state}: {line}");
    }
}

#[test]
fn invalid_options_are_rejected_with_exit_code_2() {
    let directory = tempfile::tempdir().expect("a directory");
    let non_empty = directory.path().display().to_string();
    std::fs::write(directory.path().join("something"), "").expect("a file");
    let missing = directory.path().join("no/such/file").display().to_string();
    let cases: &[(&[&str], &str)] = &[
        (&["--fault", "crash"], "\"crash\" is not a fault"),
        (&["--replicas", "4"], "a failover needs 3 or 5"),
        (&["--rounds", "0"], "--rounds is 0"),
        (&["--objects", "1000000"], "--objects is 1000000; use at most "),
        (&["--compare-etcd", &missing], "is not a file"),
        (&["--dir", &non_empty], "is not empty"),
        (&["--json", &missing], "cannot write --json"),
    ];
    for (arguments, want) in cases {
        let output = bench_failover(arguments);
        let printed = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {printed}");
        assert!(printed.contains(want), "{arguments:?}: {printed}");
    }
}

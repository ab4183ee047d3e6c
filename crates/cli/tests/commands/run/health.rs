//! Tests that `quorate run` elects a healthy candidate host to hold a role, and so to run its service.

use std::fs;
use std::io::{self, Write};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Signal;

use super::scenario::{Scenario, WAIT, run_scenarios};
use crate::test_cluster::KillOnDrop;

const IS_UP: &str = "test ! -e down-$QUORATE_CANDIDATE";
const FAST_CHECKS: [&str; 2] = ["--check-interval", "200ms"];

#[tokio::test(flavor = "multi_thread")]
async fn the_role_goes_to_a_healthy_candidate() {
    run_scenarios(&[
        ("host-check", host_check),
        ("weight", weight),
        ("starvation", failing_candidates_do_not_starve_a_healthy_one),
        ("gives-back", a_failing_preemptor_gives_the_role_back),
        ("stalled-log", stalled_log),
        ("command-lines", command_lines),
    ])
    .await;
}

/// This has its own cluster, because each change of the priority is a write.
#[tokio::test(flavor = "multi_thread")]
async fn a_host_registers_once_while_its_health_changes() {
    run_scenarios(&[("flapping", flapping_check)]).await;
}

fn flapping_check(scenario: &Scenario<'_>) {
    // The intervals differ, so that a change of health falls into each step of the registration.
    for interval in ["32ms", "16ms", "8ms", "4ms", "2ms", "1ms"] {
        let name = format!("every-{interval}");
        let flags = [
            [
                "--host-check",
                "if [ -s up ]; then : >up; else echo >up; false; fi",
            ],
            ["--check-interval", interval],
            ["--check-failures", "1"],
            ["--check-weight", "20"],
            ["--ttl", "30s"],
        ];
        let _candidate = scenario.run_program(&name, flags.as_flattened(), "");
        let role = scenario.cluster.succeeds(&["role", "show", scenario.role]);
        let rows = role.lines().filter(|row| row.starts_with(&name));
        assert_eq!(rows.count(), 1, "{role}");
    }
}

fn host_check(scenario: &Scenario<'_>) {
    let on_change = "echo $QUORATE_CANDIDATE $1 >>events";
    let flags = [
        "--host-check",
        "true",
        "--host-check",
        IS_UP,
        "--on-change",
        on_change,
    ];
    let flags = [&flags[..], &FAST_CHECKS, &["--preempt", "--preempt-delay", "0s"]].concat();
    let mut a = scenario.run_program("a", &[&flags[..], &["--priority", "110"]].concat(), "");
    let first = scenario.wait_for_first_start("a");
    let _b = scenario.run_program("b", &flags, "");
    scenario.wait_for_event("a active");
    scenario.touch("down-a");
    let second = scenario.wait_for_start("b", first.token);
    scenario.wait_for_event("b active");
    assert!(
        scenario
            .cluster
            .succeeds(&["role", "show", scenario.role])
            .contains("ineligible")
    );
    fs::remove_file(scenario.path("down-a")).unwrap();
    scenario.wait_for_start("a", second.token);
    WAIT.block_until("a to be active again", || {
        scenario.read("events").matches("a active").count() == 2
    });
    a.signal(Signal::TERM);
    a.exit_code();
    let events = scenario.read("events");
    let states: Vec<_> = events
        .lines()
        .filter_map(|line| line.strip_prefix("a "))
        .collect();
    assert_eq!(
        states,
        ["standby", "active", "fault", "standby", "active", "stopped"]
    );
}

/// A failed check lowers a candidate's priority by the check's weight, but the candidate stays eligible.
fn weight(scenario: &Scenario<'_>) {
    let flags = [
        "--host-check",
        IS_UP,
        "--check-weight",
        "20",
        "--preempt",
        "--preempt-delay",
        "0s",
    ];
    let flags = [&flags[..], &FAST_CHECKS].concat();
    let _a = scenario.run_program("a", &[&flags[..], &["--priority", "110"]].concat(), "");
    let first = scenario.wait_for_first_start("a");
    let _b = scenario.run_program("b", &flags, "");
    scenario.touch("down-a");
    let second = scenario.wait_for_start("b", first.token);
    scenario.touch("down-b");
    scenario.wait_for_start("a", second.token);
    assert_eq!(
        (scenario.priority("a"), scenario.priority("b")),
        (Some(90), Some(80))
    );
}

/// Two failing candidates of high priority could alternate forever, as each one's backoff ends before its
/// rival fails.
fn failing_candidates_do_not_starve_a_healthy_one(scenario: &Scenario<'_>) {
    let program = "until [ -e go ]; do sleep 0.1; done; sleep 2; false";
    let _broken = [("a", "120"), ("b", "110")].map(|(name, priority)| {
        let flags = [
            "--priority",
            priority,
            "--backoff-max",
            "100ms",
            "--",
            "sh",
            "-c",
            program,
        ];
        let candidate = scenario.run_candidate(name, &flags);
        WAIT.block_until("a holder", || {
            let role = scenario.cluster.json(&["role", "show", scenario.role]);
            role["holder"].is_object()
        });
        candidate
    });
    let _c = scenario.run_program("c", &[], "");
    scenario.wait_for_standbys(2);
    scenario.touch("go");
    scenario.wait_for_first_start("c");
}

fn a_failing_preemptor_gives_the_role_back(scenario: &Scenario<'_>) {
    let flags = [&["--check", IS_UP, "--start-period", "1h"][..], &FAST_CHECKS].concat();
    let preempt = ["--priority", "110", "--preempt", "--preempt-delay", "0s"];
    let a = scenario.run_program("a", &[&flags[..], &preempt].concat(), "");
    a.wait_for_log("INFO active");
    let _b = scenario.run_program("b", &flags, "");
    scenario.wait_for_standbys(1);
    scenario.touch("down-a");
    let second = scenario.wait_for_first_start("b");
    let third = scenario.wait_for_start("a", second.token);
    scenario.wait_for_start("b", third.token);
}

/// The role fails over even if logging blocks, because standard error is a full pipe.
fn stalled_log(scenario: &Scenario<'_>) {
    let (_reader, mut writer) = io::pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    while writer.write(&[0; 4096]).is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).unwrap();
    let flags = [
        "--check",
        IS_UP,
        "--on-change",
        "echo $1 >>events",
        "--restart",
        "never",
    ];
    let mut command = scenario.command("a", &[&flags[..], &["--", "sleep", "600"]].concat());
    let mut a = KillOnDrop(command.stderr(writer).spawn().unwrap());
    scenario.wait_for_event("active");
    let _b = scenario.run_program("b", &[], "");
    scenario.touch("down-a");
    scenario.wait_for_first_start("b");
    assert_eq!(
        WAIT.block_until("the exit", || a.0.try_wait().unwrap()).code(),
        Some(1)
    );
}

/// The check's command must not be visible in `/proc/PID/cmdline` of `quorate run` or of the check's shell.
fn command_lines(scenario: &Scenario<'_>) {
    let check = "cat /proc/$$/cmdline /proc/$PPID/cmdline >tmp && mv tmp lines # needle";
    let a = scenario.run_candidate("a", &["--check", check, "--on-change", "true"]);
    a.wait_for_log("the check passes");
    let lines = scenario.read("lines");
    assert!(lines.contains("quorate run"), "{lines}");
    assert!(
        !lines.contains("needle") && !lines.contains(scenario.role),
        "{lines}"
    );
}

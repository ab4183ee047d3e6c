//! Tests of the hooks, health checks and HTTP probe of `quorate run`, which elects one candidate host to hold
//! a role. A host runs `--on-active` when it gains the role, and `--on-standby` when it loses the role.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::scenario::{Candidate, Scenario, WAIT, run_scenarios};
use crate::test_cluster::run;

const ON_ACTIVE: &str = "echo active $QUORATE_CANDIDATE >>events";
/// Records nothing at startup, when there is no fencing token yet.
const ON_STANDBY: &str = r#"[ -z "$QUORATE_FENCING_TOKEN" ] || echo standby $QUORATE_CANDIDATE >>events"#;

#[tokio::test(flavor = "multi_thread")]
async fn hooks_run_in_order_and_the_role_is_released_only_after_they_finish() {
    run_scenarios(&[
        ("slow-hook", slow_hook),
        ("orphaned-hook", orphaned_hook),
        ("failing-standby-hook", failing_standby_hook),
        ("hanging-active-hook", hanging_active_hook),
        ("startup", startup),
        ("waiting-hook", hooks_wait_for_daemons),
        ("frozen-holder", hook_of_a_holder_that_cannot_renew),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_decide_which_candidates_are_eligible() {
    run_scenarios(&[
        ("frozen-program", frozen_program),
        ("start-period", start_period),
        ("standby-check", standby_runs_the_check_too),
    ])
    .await;
}

/// The holder keeps renewing its lease on the role while a hook runs for longer than the TTL.
fn slow_hook(scenario: &Scenario<'_>) {
    let on_standby = format!(r#"[ -z "$QUORATE_FENCING_TOKEN" ] || sleep 5; {ON_STANDBY}"#);
    let flags = [
        "--on-active",
        ON_ACTIVE,
        "--on-standby",
        &on_standby,
        "--standby-time",
        "500ms",
    ];
    let (mut a, first, _b) = scenario.run_pair(&flags, "trap 'echo term >>events; exit' TERM");
    a.signal(Signal::TERM);
    scenario.wait_for_start("b", first.token);
    let order = ["active a", "start a", "term", "standby a", "active b", "start b"];
    assert!(order.map(|event| scenario.wait_for_event(event)).is_sorted());
    a.exit_code();
    assert!(a.log().contains("released the role") && a.log().contains("raise --standby-time"));
}

/// If `quorate run` is killed, the standby hook still runs, and stops the daemon of the active hook.
fn orphaned_hook(scenario: &Scenario<'_>) {
    let on_active = "sleep 600 & echo $! >daemon";
    let on_standby = "[ ! -e daemon ] || { kill $(cat daemon) && echo stopped the daemon >>events; }";
    let a = scenario.run_candidate(
        "a",
        &[
            "--on-active",
            on_active,
            "--on-standby",
            on_standby,
            "--standby-time",
            "500ms",
        ],
    );
    a.wait_for_log("INFO active");
    a.signal(Signal::KILL);
    scenario.wait_for_event("stopped the daemon");
}

/// Like an init script, each hook stops the previous hook's daemon, waits for its exit, and starts another.
fn hooks_wait_for_daemons(scenario: &Scenario<'_>) {
    let hook =
        "if [ -e daemon ]; then kill $(cat daemon); while kill -0 $(cat daemon); do sleep 0.1; done; fi
        sleep 600 & echo $! >daemon";
    let mut a = scenario.run_candidate(
        "a",
        &[
            "--on-active",
            hook,
            "--on-standby",
            hook,
            "--standby-time",
            "500ms",
            "--restart",
            "never",
        ],
    );
    a.wait_for_log("INFO active");
    a.signal(Signal::TERM);
    assert_eq!(a.exit_code(), Some(0));
    let last = Pid::from_raw(scenario.read("daemon").trim().parse().unwrap()).unwrap();
    kill_process(last, Signal::KILL).unwrap();
}

/// A frozen supervisor renews nothing, like one that is cut off. The program uses up its time before the hook.
fn hook_of_a_holder_that_cannot_renew(scenario: &Scenario<'_>) {
    let on_standby = format!(r#"[ -z "$QUORATE_FENCING_TOKEN" ] || sleep 2; {ON_STANDBY}"#);
    let flags = ["--on-standby", &on_standby, "--standby-time", "3s"];
    let (a, first, _b) = scenario.run_pair(&flags, "trap '' TERM");
    a.signal(Signal::STOP);
    scenario.wait_for_start("b", first.token);
    assert!(scenario.wait_for_event("standby a") < scenario.wait_for_event("start b"));
}

fn failing_standby_hook(scenario: &Scenario<'_>) {
    let (a, first, mut b) =
        scenario.run_pair(&["--on-standby", "test ! -e fail", "--standby-time", "500ms"], "");
    scenario.touch("fail");
    let crashed = Instant::now();
    kill_process_group(first.program, Signal::KILL).unwrap();
    let second = scenario.wait_for_start("b", first.token);
    // The standby hook failed, so b must wait for a's lease to expire, which takes at least `--stop-margin`.
    assert!(crashed.elapsed() > Duration::from_millis(600));
    a.wait_for_log("the stop is not confirmed");
    assert!(!a.log().contains("released the role"));

    b.signal(Signal::TERM);
    assert_eq!(b.exit_code(), Some(1));
    fs::remove_file(scenario.path("fail")).unwrap();
    scenario.wait_for_start("a", second.token);
}

fn hanging_active_hook(scenario: &Scenario<'_>) {
    let flags = [
        "--on-active",
        "sleep 600",
        "--hook-timeout",
        "4s",
        "--restart",
        "never",
    ];
    let mut a = scenario.run_program("a", &flags, "");
    assert_eq!(a.exit_code(), Some(1));
    assert!(a.log().contains("--on-active did not finish in 4s"));
    assert!(scenario.program_starts().is_empty());
}

fn startup(scenario: &Scenario<'_>) {
    let failed = run(scenario.command("a", &["--on-standby", "exit 3"]));
    failed.assert_failed(1, &[]);
    assert!(failed.err.contains("exited with code 3 at startup"), "{failed:?}");

    // A second `quorate run` with the same name must not run the standby hook, which would stop the service.
    let hook = "echo standby $QUORATE_FENCING_TOKEN. >>events";
    let flags = ["--on-standby", hook, "--standby-time", "500ms"];
    let _a = scenario.run_candidate("a", &flags);
    let second = run(scenario.command("a", &flags));
    second.assert_failed(1, &flags);
    assert!(second.err.contains("another `quorate run`"), "{second:?}");
    assert_eq!(scenario.read("events").matches("standby .").count(), 1);
}

fn frozen_program(scenario: &Scenario<'_>) {
    let check = "[ ! -e hang-$QUORATE_CANDIDATE ] || sleep 600";
    let flags = [
        "--check",
        check,
        "--check-interval",
        "100ms",
        "--check-failures",
        "1",
    ];
    let (a, first, _b) = scenario.run_pair(&flags, "");
    a.wait_for_log("INFO active");
    kill_process_group(first.program, Signal::STOP).unwrap();
    scenario.touch("hang-a");
    scenario.wait_for_start("b", first.token);
    assert!(a.log().contains("--check did not finish in 2s"));
}

fn start_period(scenario: &Scenario<'_>) {
    let check = "echo >>checks; test -e healthy";
    let flags = [
        "--check",
        check,
        "--start-period",
        "1h",
        "--probe",
        "127.0.0.1:0",
        "--restart",
        "never",
    ];
    let (mut a, first, b) = scenario.run_pair(&flags, "");
    WAIT.block_until("failed checks", || scenario.read("checks").len() > 5);
    assert_eq!((probe_status(&a), probe_status(&b)), (503, 503));
    scenario.touch("healthy");
    WAIT.block_until("the probe to pass", || probe_status(&a) == 200);
    assert_eq!((scenario.program_starts().len(), probe_status(&b)), (1, 503));

    // The first success ended the start period.
    fs::remove_file(scenario.path("healthy")).unwrap();
    scenario.wait_for_start("b", first.token);
    assert_eq!(a.exit_code(), Some(1));
}

/// Without a program or an active hook, a standby runs the check too.
fn standby_runs_the_check_too(scenario: &Scenario<'_>) {
    let check = [
        "--check",
        "test -e up-$QUORATE_CANDIDATE",
        "--check-interval",
        "100ms",
    ];
    let flags = [&check[..], &["--probe", "127.0.0.1:0"][..]].concat();
    let a = scenario.run_candidate("a", &[&flags[..], &["--priority", "200"][..]].concat());
    let b = scenario.run_candidate("b", &flags);
    scenario.touch("up-b");
    WAIT.block_until("b to be active", || probe_status(&b) == 200);
    assert!(!a.log().contains("acquired the role"));
    fs::rename(scenario.path("up-b"), scenario.path("up-a")).unwrap();
    WAIT.block_until("a to be active", || probe_status(&a) == 200);
    assert_eq!(probe_status(&b), 503);
}

fn probe_status(candidate: &Candidate) -> u16 {
    let log = candidate.log();
    let address = log
        .lines()
        .find_map(|line| line.split_once("serving the probe address="));
    let mut socket = TcpStream::connect(address.unwrap().1).unwrap();
    socket.write_all(b"OPTIONS / HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

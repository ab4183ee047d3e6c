//! Hooks, the check and the probe.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::scene::{Candidate, Scene, play, wait_for};
use crate::house::run;

const ON_ACTIVE: &str = "echo active $QUORATE_CANDIDATE >>events";
/// Records nothing at startup, when there is no token.
const ON_STANDBY: &str = r#"[ -z "$QUORATE_FENCING_TOKEN" ] || echo standby $QUORATE_CANDIDATE >>events"#;

#[tokio::test(flavor = "multi_thread")]
async fn hooks_run_in_order_and_a_stop_is_confirmed_only_after_them() {
    play(&[
        ("slow-hook", slow_hook),
        ("orphaned-hook", orphaned_hook),
        ("failing-standby-hook", failing_standby_hook),
        ("hanging-active-hook", hanging_active_hook),
        ("startup", startup),
        ("waiting-hook", hooks_wait_for_daemons),
        ("margin", margin_warning),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_decides_who_may_hold_the_role() {
    play(&[
        ("frozen-program", frozen_program),
        ("start-period", start_period),
        ("independent-check", independent_check),
    ])
    .await;
}

/// The role is renewed while a hook runs for longer than the TTL.
fn slow_hook(scene: &Scene<'_>) {
    let on_standby = format!(r#"[ -z "$QUORATE_FENCING_TOKEN" ] || sleep 5; {ON_STANDBY}"#);
    let flags = ["--on-active", ON_ACTIVE, "--on-standby", &on_standby];
    let (mut a, first, _b) = scene.pair(&flags, "trap 'echo term >>events; exit' TERM");
    a.signal(Signal::TERM);
    scene.start_of("b", first.token);
    let order = ["active a", "start a", "term", "standby a", "active b", "start b"];
    assert!(order.map(|event| scene.event(event)).is_sorted());
    a.exit_code();
    assert!(a.log().contains("released the role"));
}

/// What the active hook started is left for the standby hook, which runs even without the supervisor.
fn orphaned_hook(scene: &Scene<'_>) {
    let on_active = "sleep 600 & echo $! >daemon";
    let on_standby = "[ ! -e daemon ] || { kill $(cat daemon) && echo stopped the daemon >>events; }";
    let a = scene.candidate("a", &["--on-active", on_active, "--on-standby", on_standby]);
    a.wait_for_log("INFO active");
    a.signal(Signal::KILL);
    scene.event("stopped the daemon");
}

/// Each hook starts a daemon, and waits until that of the other one is gone, as init scripts do.
fn hooks_wait_for_daemons(scene: &Scene<'_>) {
    let hook =
        "if [ -e daemon ]; then kill $(cat daemon); while kill -0 $(cat daemon); do sleep 0.1; done; fi
        sleep 600 & echo $! >daemon";
    let mut a = scene.candidate(
        "a",
        &["--on-active", hook, "--on-standby", hook, "--restart", "never"],
    );
    a.wait_for_log("INFO active");
    a.signal(Signal::TERM);
    assert_eq!(a.exit_code(), Some(0));
    let last = Pid::from_raw(scene.read("daemon").trim().parse().unwrap()).unwrap();
    kill_process(last, Signal::KILL).unwrap();
}

fn margin_warning(scene: &Scene<'_>) {
    let flags = [
        "--on-standby",
        "true",
        "--ttl",
        "9s",
        "--stop-margin",
        "6s",
        "--hook-timeout",
    ];
    let cases: [(&str, &[&str], bool); 3] = [
        ("a", &["6s"], false),
        ("b", &["7s"], true),
        ("c", &["6s", "--", "sleep", "600"], true),
    ];
    for (name, more, is_warned) in cases {
        let candidate = scene.candidate(name, &[&flags[..], more].concat());
        assert_eq!(
            candidate.log().contains("could run on two hosts"),
            is_warned,
            "{name}"
        );
    }
}

fn failing_standby_hook(scene: &Scene<'_>) {
    let (a, first, mut b) = scene.pair(&["--on-standby", "test ! -e fail"], "");
    scene.touch("fail");
    let crashed = Instant::now();
    kill_process_group(first.program, Signal::KILL).unwrap();
    let second = scene.start_of("b", first.token);
    // A holder that was still running had at least the stop margin left.
    assert!(crashed.elapsed() > Duration::from_millis(600));
    a.wait_for_log("the stop is not confirmed");
    assert!(!a.log().contains("released the role"));

    b.signal(Signal::TERM);
    assert_eq!(b.exit_code(), Some(1));
    fs::remove_file(scene.path("fail")).unwrap();
    scene.start_of("a", second.token);
}

fn hanging_active_hook(scene: &Scene<'_>) {
    let flags = [
        "--on-active",
        "sleep 600",
        "--hook-timeout",
        "4s",
        "--restart",
        "never",
    ];
    let mut a = scene.with_program("a", &flags, "");
    assert_eq!(a.exit_code(), Some(1));
    assert!(a.log().contains("--on-active did not finish in 4s"));
    assert!(scene.starts().is_empty());
}

fn startup(scene: &Scene<'_>) {
    let failed = run(scene.command("a", &["--on-standby", "exit 3"]));
    failed.assert_failed(1, &[]);
    assert!(failed.err.contains("exited with code 3 at startup"), "{failed:?}");

    // A second copy must not stop the service of the first.
    let flags = ["--on-standby", "echo standby $QUORATE_FENCING_TOKEN. >>events"];
    let _a = scene.candidate("a", &flags);
    let second = run(scene.command("a", &flags));
    second.assert_failed(1, &flags);
    assert!(second.err.contains("another `quorate run`"), "{second:?}");
    assert_eq!(scene.read("events").matches("standby .").count(), 1);
}

fn frozen_program(scene: &Scene<'_>) {
    let check = "[ ! -e hang-$QUORATE_CANDIDATE ] || sleep 600";
    let flags = [
        "--check",
        check,
        "--check-interval",
        "100ms",
        "--check-failures",
        "1",
    ];
    let (a, first, _b) = scene.pair(&flags, "");
    a.wait_for_log("INFO active");
    kill_process_group(first.program, Signal::STOP).unwrap();
    scene.touch("hang-a");
    scene.start_of("b", first.token);
    assert!(a.log().contains("--check did not finish in 2s"));
}

fn start_period(scene: &Scene<'_>) {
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
    let (mut a, first, b) = scene.pair(&flags, "");
    wait_for("failed checks", || (scene.read("checks").len() > 5).then_some(()));
    assert_eq!((probe(&a), probe(&b)), (503, 503));
    scene.touch("healthy");
    wait_for("the probe to pass", || (probe(&a) == 200).then_some(()));
    assert_eq!((scene.starts().len(), probe(&b)), (1, 503));

    // The first success ended the start period.
    fs::remove_file(scene.path("healthy")).unwrap();
    scene.start_of("b", first.token);
    assert_eq!(a.exit_code(), Some(1));
}

/// Without a program or an active hook, a standby runs the check too.
fn independent_check(scene: &Scene<'_>) {
    let check = [
        "--check",
        "test -e up-$QUORATE_CANDIDATE",
        "--check-interval",
        "100ms",
    ];
    let flags = [&check[..], &["--probe", "127.0.0.1:0"][..]].concat();
    let a = scene.candidate("a", &[&flags[..], &["--priority", "200"][..]].concat());
    let b = scene.candidate("b", &flags);
    scene.touch("up-b");
    wait_for("b to be active", || (probe(&b) == 200).then_some(()));
    assert!(!a.log().contains("acquired the role"));
    fs::rename(scene.path("up-b"), scene.path("up-a")).unwrap();
    wait_for("a to be active", || (probe(&a) == 200).then_some(()));
    assert_eq!(probe(&b), 503);
}

/// The HTTP status of a candidate's probe.
fn probe(candidate: &Candidate) -> u16 {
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

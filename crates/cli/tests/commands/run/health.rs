//! A healthy candidate serves, whatever is wrong with the others.

use std::fs;
use std::io::{self, Write};
use std::process::Child;

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Signal;

use super::scene::{Scene, play, wait_for};

const IS_UP: &str = "test ! -e down-$QUORATE_CANDIDATE";
const OFTEN: [&str; 2] = ["--check-interval", "200ms"];

#[tokio::test(flavor = "multi_thread")]
async fn the_role_goes_to_a_healthy_candidate() {
    play(&[
        ("host-check", host_check),
        ("weight", weight),
        ("turns", broken_candidates_leave_a_turn),
        ("gives-back", a_failing_preemptor_gives_the_role_back),
        ("stalled-log", stalled_log),
        ("command-lines", command_lines),
    ])
    .await;
}

fn host_check(scene: &Scene<'_>) {
    let on_change = "echo $QUORATE_CANDIDATE $1 >>events";
    let flags = [
        "--host-check",
        "true",
        "--host-check",
        IS_UP,
        "--on-change",
        on_change,
    ];
    let flags = [&flags[..], &OFTEN, &["--preempt", "--preempt-delay", "0s"]].concat();
    let mut a = scene.with_program("a", &[&flags[..], &["--priority", "110"]].concat(), "");
    let first = scene.start_of("a", 0);
    let _b = scene.with_program("b", &flags, "");
    scene.event("a active");
    scene.touch("down-a");
    let second = scene.start_of("b", first.token);
    scene.event("b active");
    assert!(
        scene
            .house
            .works(&["role", "show", scene.role])
            .contains("ineligible")
    );
    fs::remove_file(scene.path("down-a")).unwrap();
    scene.start_of("a", second.token);
    wait_for("the hook", || {
        (scene.read("events").matches("a active").count() == 2).then_some(())
    });
    a.signal(Signal::TERM);
    a.exit_code();
    let events = scene.read("events");
    let states: Vec<_> = events
        .lines()
        .filter_map(|line| line.strip_prefix("a "))
        .collect();
    assert_eq!(
        states,
        ["standby", "active", "fault", "standby", "active", "stopped"]
    );
}

/// When every check fails, the best candidate holds the role.
fn weight(scene: &Scene<'_>) {
    let flags = [
        "--host-check",
        IS_UP,
        "--check-weight",
        "20",
        "--preempt",
        "--preempt-delay",
        "0s",
    ];
    let flags = [&flags[..], &OFTEN].concat();
    let _a = scene.with_program("a", &[&flags[..], &["--priority", "110"]].concat(), "");
    let first = scene.start_of("a", 0);
    let _b = scene.with_program("b", &flags, "");
    scene.touch("down-a");
    let second = scene.start_of("b", first.token);
    scene.touch("down-b");
    scene.start_of("a", second.token);
    assert_eq!((scene.priority("a"), scene.priority("b")), (Some(90), Some(80)));
}

/// Each broken candidate is ready again before the other one fails.
fn broken_candidates_leave_a_turn(scene: &Scene<'_>) {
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
        let candidate = scene.candidate(name, &flags);
        wait_for("a holder", || {
            let role = scene.house.json(&["role", "show", scene.role]);
            role["holder"].is_object().then_some(())
        });
        candidate
    });
    let _c = scene.with_program("c", &[], "");
    scene.wait_for_standbys(2);
    scene.touch("go");
    scene.start_of("c", 0);
}

fn a_failing_preemptor_gives_the_role_back(scene: &Scene<'_>) {
    let flags = [&["--check", IS_UP, "--start-period", "1h"][..], &OFTEN].concat();
    let preempt = ["--priority", "110", "--preempt", "--preempt-delay", "0s"];
    let a = scene.with_program("a", &[&flags[..], &preempt].concat(), "");
    a.wait_for_log("INFO active");
    let _b = scene.with_program("b", &flags, "");
    scene.wait_for_standbys(1);
    scene.touch("down-a");
    let second = scene.start_of("b", 0);
    let third = scene.start_of("a", second.token);
    scene.start_of("b", third.token);
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Standard error is a full pipe from the start.
fn stalled_log(scene: &Scene<'_>) {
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
    let mut command = scene.command("a", &[&flags[..], &["--", "sleep", "600"]].concat());
    let mut a = Killed(command.stderr(writer).spawn().unwrap());
    scene.event("active");
    let _b = scene.with_program("b", &[], "");
    scene.touch("down-a");
    scene.start_of("b", 0);
    assert_eq!(wait_for("the exit", || a.0.try_wait().unwrap()).code(), Some(1));
}

/// Neither the supervisor nor the check's shell shows the text of the check.
fn command_lines(scene: &Scene<'_>) {
    let check = "cat /proc/$$/cmdline /proc/$PPID/cmdline >tmp && mv tmp lines # needle";
    let a = scene.candidate("a", &["--check", check, "--on-change", "true"]);
    a.wait_for_log("the check passes");
    let lines = scene.read("lines");
    assert!(lines.contains("quorate run"), "{lines}");
    assert!(
        !lines.contains("needle") && !lines.contains(scene.role),
        "{lines}"
    );
}

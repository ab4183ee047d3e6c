//! Tests of `quorate run --config`, and of reloading that file on SIGHUP. The file lists *roles*: services
//! that run on one elected host. Each role has a supervisor process, which renews the lease on the role.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use super::scenario::{Candidate, Scenario, WAIT, run_scenarios};
use crate::test_cluster::{quorate, run_quorate, set_signal_action};

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_restarts_only_the_roles_that_changed() {
    run_scenarios(&[
        ("kept", reload_on_sighup),
        ("blocked", a_blocked_supervisor_stops_renewing),
    ])
    .await;
}

/// The TOML table of a role whose hooks record its starts and stops, and its supervisor's process id.
fn role_table(role: &str, more: &str) -> String {
    format!(
        "[roles.{role}]
        on_active = 'echo on $QUORATE_ROLE >>events'
        on_standby = '[ -z $QUORATE_FENCING_TOKEN ] || echo off $QUORATE_ROLE >>events'
        standby_time = '500ms'
        on_change = 'echo $PPID >$QUORATE_ROLE.pid'
        {more}\n"
    )
}

fn start(scenario: &Scenario<'_>, more: &[&str]) -> Candidate {
    let seeds = scenario.cluster.local.seeds().join(",");
    let mut command = quorate(&["run", "--config", "roles.toml", "--name", "a", "--seeds", &seeds]);
    command.args(more).current_dir(scenario.path("")).process_group(0);
    // A reload works even under `nohup`.
    set_signal_action(&mut command, Signal::HUP, libc::SIG_IGN);
    scenario.spawn("a", command)
}

fn reload_on_sighup(scenario: &Scenario<'_>) {
    let write = |tables: &[String]| fs::write(scenario.path("roles.toml"), tables.concat()).unwrap();
    let count = |event: &str| {
        scenario
            .read("events")
            .lines()
            .filter(|line| *line == event)
            .count()
    };
    let wait_for_count = |event: &str, expected| WAIT.block_until(event, || count(event) == expected);
    write(&[
        role_table("kept", "ttl = 8"),
        role_table("changed", ""),
        role_table("removed", ""),
    ]);
    let mut a = start(scenario, &[]);
    for event in ["on kept", "on changed", "on removed"] {
        scenario.wait_for_event(event);
    }

    let mistakes = [
        String::new(),
        role_table("kept", "priorty = 1"),
        role_table("'a b'", ""),
    ];
    for mistake in mistakes {
        let errors = a.log().matches("keeping the current settings").count();
        write(&[mistake]);
        a.signal(Signal::HUP);
        WAIT.block_until("the error", || {
            a.log().matches("keeping the current settings").count() > errors
        });
    }
    let check =
        "ttl = 8\npriority = 7\n[[roles.kept.check]]\ncommand = 'echo checked >>events'\ninterval = '1h'";
    write(&[
        role_table("kept", check),
        role_table("changed", "program = ['sleep', 600]"),
        role_table("added", ""),
    ]);
    a.signal(Signal::HUP);
    for event in ["on added", "off removed", "checked"] {
        scenario.wait_for_event(event);
    }
    wait_for_count("on changed", 2);
    WAIT.block_until("the new priority", || {
        scenario.priority("a").filter(|priority| *priority == 7)
    });

    let supervisor = WAIT.block_until("the supervisor's pid", || {
        Pid::from_raw(scenario.read("added.pid").trim().parse().ok()?)
    });
    kill_process(supervisor, Signal::KILL).unwrap();
    wait_for_count("on added", 2);
    assert_eq!(
        (count("on kept"), count("off kept"), count("on removed")),
        (1, 0, 1)
    );
    a.signal(Signal::TERM);
    assert_eq!(a.exit_code(), Some(143));
    assert_eq!(
        (count("off kept"), count("off changed"), count("off added")),
        (1, 2, 2)
    );
}

/// The config file is replaced by a FIFO, so that the reload blocks the supervisor's loop.
fn a_blocked_supervisor_stops_renewing(scenario: &Scenario<'_>) {
    let file = scenario.path("roles.toml");
    fs::write(&file, role_table(scenario.role, "")).unwrap();
    let a = start(scenario, &["--role", scenario.role]);
    scenario.wait_for_event("on blocked");
    let _b = scenario.run_program("b", &[], "");
    fs::remove_file(&file).unwrap();
    assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
    a.signal(Signal::HUP);
    scenario.wait_for_first_start("b");
    scenario.wait_for_event("off blocked");
}

#[test]
fn an_invalid_file_is_reported() {
    let duplicate_vip =
        "[roles.a]\nvip = '192.0.2.1'\ninterface = 'x'\n[roles.b]\nvip = '192.0.2.1/24'\ninterface = 'x'";
    let many_roles = String::from_iter((0..257).map(|role| format!("[roles.r{role}]\n")));
    let large = "\n".repeat(1024 * 1024 + 1);
    let cases: [(&str, &str); 13] = [
        ("", "at least one table"),
        ("priority = 1", "belongs in a table"),
        ("[roles.a]\nttl = ", "line 2"),
        ("[roles.a]\npriority = 1", "required arguments"),
        ("[roles.a]\nprogram = 'sleep 1'", "as a list"),
        (
            "[roles.a]\nprogram = ['true']\npriorty = 1",
            "unknown setting \"priorty\"",
        ),
        ("[roles.a]\nprogram = ['true']\nttl = '1h'", "from 1s to 30s"),
        (
            "[roles.a]\nprogram = ['true']\n[[roles.a.check]]\ninterval = 1",
            "required arguments",
        ),
        (duplicate_vip, "both have 192.0.2.1"),
        (
            "[roles.a]\nprogram = ['true']\nname = 'web 1'",
            "--name must have",
        ),
        (
            "[roles.a]\non_active = \"\\u0000\"",
            "must not contain a zero byte",
        ),
        (&many_roles, "at most 256 roles"),
        (&large, "more than 1048576 bytes"),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    for (text, expected) in cases {
        fs::write(&file, text).unwrap();
        let arguments = ["run", "--config", file.path().to_str().unwrap()];
        let output = run_quorate(&arguments);
        output.assert_failed(2, &[expected]);
        assert!(output.err.contains(expected), "{output:?}");
    }
}

//! Tests of `quorate run`, which runs a program on the one candidate host that is elected to hold a role:
//! arguments, the environment, signals, exit codes, backoff and hand-overs.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthUserChangePasswordRequest, AuthenticateRequest};
use rustix::process::Signal;

use super::scenario::{Scenario, WAIT, run_scenarios};
use crate::auth::{SECRET, enable_auth};
use crate::test_cluster::{TIMEOUT, TestCluster, run, run_quorate, set_signal_action, words};

#[tokio::test(flavor = "multi_thread")]
async fn signals_and_exit_codes_pass_through() {
    run_scenarios(&[
        ("exit-codes", exit_codes),
        ("signals", signals),
        ("nohup", nohup),
        ("stop-timeout", stop_timeout),
        ("backoff", backoff),
        ("preemption", preemption),
        ("failing-preemptor", failing_preemptor_backs_off),
        ("transfer", transfer),
    ])
    .await;
}

fn exit_codes(scenario: &Scenario<'_>) {
    let cases = [
        ("on-failure", "exit 0", 0),
        ("never", "exit 7", 7),
        ("never", "kill -9 $$", 137),
    ];
    for (restart, script, code) in cases {
        let output = run(scenario.command("a", &["--restart", restart, "--", "sh", "-c", script]));
        assert_eq!(output.code, Some(code), "{output:?}");
    }
}

fn signals(scenario: &Scenario<'_>) {
    let traps = "trap 'echo reload >>events' HUP; trap 'exit 42' INT";
    // The shell's background children ignore SIGINT, and last until the timeout.
    let (mut a, _, mut b) = scenario.run_pair(&["--stop-timeout", "3s"], traps);
    b.signal(Signal::HUP);
    b.signal(Signal::TERM);
    assert_eq!(b.exit_code(), Some(0));
    a.signal(Signal::HUP);
    scenario.wait_for_event("reload");
    a.signal(Signal::INT);
    assert_eq!(a.exit_code(), Some(42));
}

fn nohup(scenario: &Scenario<'_>) {
    let script = "trap 'exit 42' TERM; kill -HUP $$; echo survived >>events; while :; do sleep 0.1; done";
    let mut command = scenario.command("a", &["--restart", "never", "--", "sh", "-c", script]);
    set_signal_action(&mut command, Signal::HUP, libc::SIG_IGN);
    let mut a = scenario.spawn("a", command);
    scenario.wait_for_event("survived");
    a.signal(Signal::HUP);
    a.signal(Signal::TERM);
    assert_eq!(a.exit_code(), Some(42));
}

/// The program's child process gets up to `--stop-timeout` to stop, even after the program has exited.
fn stop_timeout(scenario: &Scenario<'_>) {
    let child =
        "(trap 'sleep 0.2; echo flushed >>events' TERM; echo ready >>events; while :; do sleep 1; done) &";
    let (mut a, first, _b) = scenario.run_pair(&["--stop-timeout", "5s"], child);
    scenario.wait_for_event("ready");
    a.signal(Signal::TERM);
    scenario.wait_for_start("b", first.token);
    assert!(scenario.wait_for_event("flushed") < scenario.wait_for_event("start b"));
    assert_eq!(a.exit_code(), Some(143));
}

fn backoff(scenario: &Scenario<'_>) {
    for (name, restart, program) in [("a", "on-failure", "false"), ("b", "always", "true")] {
        let mut candidate = scenario.run_candidate(
            name,
            &["--restart", restart, "--backoff-max", "300ms", "--", program],
        );
        let delays = WAIT.block_until("four failures", || {
            let log = candidate.log();
            let delays = log
                .lines()
                .filter_map(|line| Some(line.split_once("delay=")?.1.to_owned()));
            Some(delays.take(4).collect::<Vec<_>>()).filter(|delays| delays.len() == 4)
        });
        assert_eq!(delays, ["100ms", "200ms", "300ms", "300ms"]);
        candidate.signal(Signal::TERM);
        candidate.exit_code();
    }
}

fn preemption(scenario: &Scenario<'_>) {
    let trap = "trap 'sleep 0.2; echo flushed >>events; exit' TERM";
    let _a = scenario.run_program("a", &[], trap);
    let first = scenario.wait_for_first_start("a");
    let b = scenario.run_program(
        "b",
        &["--priority", "110", "--preempt", "--preempt-delay", "1s"],
        "",
    );
    let second = scenario.wait_for_start("b", first.token);
    assert!(scenario.wait_for_event("flushed") < scenario.wait_for_event("start b"));
    // The program exited with 0 because it was asked to, so `a` is still a candidate.
    b.signal(Signal::TERM);
    scenario.wait_for_start("a", second.token);
}

/// After a transfer, the former holder does not preempt. The command warns if another candidate will preempt.
fn transfer(scenario: &Scenario<'_>) {
    let preempt = |priority| ["--priority", priority, "--preempt", "--preempt-delay", "0s"];
    let transfer = |to| {
        let output = scenario.cluster.run(&[
            "role",
            "transfer",
            scenario.role,
            "--to",
            to,
            "--deadline-ms",
            "2m",
        ]);
        assert_eq!(output.code, Some(0), "{output:?}");
        output.err
    };
    let _a = scenario.run_program("a", &preempt("110"), "");
    let first = scenario.wait_for_first_start("a");
    let _b = scenario.run_program("b", &preempt("90"), "");
    scenario.wait_for_standbys(1);
    assert_eq!(transfer("b"), "");
    let second = scenario.wait_for_start("b", first.token);
    scenario.wait_for_standbys(1);
    let role = scenario.cluster.json(&["role", "show", scenario.role]);
    assert_eq!(role["holder"]["token"], second.token);
    assert!(role["candidates"][0]["preempt_after_ms"].is_null(), "{role}");

    let _c = scenario.run_program(
        "c",
        &["--priority", "120", "--preempt", "--preempt-delay", "1h"],
        "",
    );
    scenario.wait_for_standbys(2);
    assert!(transfer("a").contains("c has a higher priority and preempts"));
}

fn failing_preemptor_backs_off(scenario: &Scenario<'_>) {
    let _a = scenario.run_program("a", &[], "");
    scenario.wait_for_first_start("a");
    let b = scenario.run_candidate(
        "b",
        &[
            "--priority",
            "110",
            "--preempt",
            "--preempt-delay",
            "1s",
            "--",
            "false",
        ],
    );
    b.wait_for_log("preempt_after=10s");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_gets_its_arguments_unchanged_but_no_credentials() {
    let cluster = TestCluster::with_flags(1, &["--require-login=true"]).await;
    enable_auth(&cluster.local.seeds()[0]).await;
    let scenario = Scenario::new(&cluster, "login");
    let script =
        r#"env >program.env; printf '%s|' "$@" >arguments; until [ -e check.env ]; do sleep 0.1; done"#;
    let flags = [
        "--on-active",
        "env >hook.env",
        "--check",
        "env >tmp; mv tmp check.env",
    ];
    let program = [
        "--",
        "sh",
        "-c",
        script,
        "sh",
        "two words",
        "$HOME;*",
        "",
        "--role",
    ];
    let mut command = scenario.command("a", &[&flags[..], &program[..]].concat());
    command
        .arg(OsStr::from_bytes(b"\xff\n"))
        .env("QUORATE_USER", "root:se:cret");
    assert_eq!(scenario.spawn("a", command).exit_code(), Some(0));

    assert_eq!(
        fs::read(scenario.path("arguments")).unwrap(),
        b"two words|$HOME;*||--role|\xff\n|"
    );
    for name in ["program.env", "hook.env", "check.env"] {
        let environment = scenario.read(name);
        assert!(!environment.contains("se:cret"), "{name}");
        for variable in [
            "QUORATE_ROLE=login\n",
            "QUORATE_CANDIDATE=a\n",
            "QUORATE_FENCING_TOKEN=",
        ] {
            assert!(environment.contains(variable), "{name} lacks {variable}");
        }
    }
    let denied = run(scenario.command("a", &["--user", "root:guess", "--on-active", "true"]));
    denied.assert_failed(1, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_gives_the_workers_login_and_is_hidden_from_the_program() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, SECRET).unwrap();
    let path = file.path().to_str().unwrap();
    let cluster = TestCluster::with_flags(1, &["--secret-file", path, "--open-client-port"]).await;
    enable_auth(&cluster.local.seeds()[0]).await;
    let scenario = Scenario::new(&cluster, "login");
    for (name, value) in [("QUORATE_SECRET", SECRET), ("QUORATE_SECRET_FILE", path)] {
        let mut command = scenario.command(name, &["--", "sh", "-c", "env >program.env"]);
        command.env(name, value);
        assert_eq!(scenario.spawn(name, command).exit_code(), Some(0));
        assert!(!scenario.read("program.env").contains(value), "{name}");
    }
    for (user, is_passed_on) in [
        ("quorate-operator:its-password", false),
        ("app:its-password", true),
    ] {
        let mut command = scenario.command("etcdctl", &["--", "sh", "-c", "env >program.env"]);
        command.env("QUORATE_SECRET", SECRET).env("ETCDCTL_USER", user);
        assert_eq!(scenario.spawn("etcdctl", command).exit_code(), Some(0));
        assert_eq!(scenario.read("program.env").contains(user), is_passed_on);
    }
    let clients = cluster.succeeds(&["clients", "--user", "root:se:cret"]);
    assert!(
        clients.contains("quorate-worker") && !clients.contains("quorate-operator"),
        "{clients}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_in_the_file_does_not_stop_the_program() {
    let cluster = TestCluster::with_flags(1, &["--require-login=true"]).await;
    let address = cluster.local.seeds()[0].clone();
    enable_auth(&address).await;
    let scenario = Scenario::new(&cluster, "password");
    fs::write(scenario.path("password"), "se:cret").unwrap();
    let login = ["--user", "root", "--password-file", "password"];
    let _a = scenario.run_program(
        "a",
        &[&login[..], &["--check", "echo >>checks", "--ttl", "8s"]].concat(),
        "",
    );
    scenario.wait_for_first_start("a");

    fs::write(scenario.path("password"), "new").unwrap();
    let mut auth = AuthClient::connect(format!("http://{address}")).await.unwrap();
    let login = AuthenticateRequest {
        name: "root".to_owned(),
        password: "se:cret".to_owned(),
    };
    let token = auth.authenticate(login).await.unwrap().into_inner().token;
    let mut change = tonic::Request::new(AuthUserChangePasswordRequest {
        name: "root".to_owned(),
        password: "new".to_owned(),
        ..AuthUserChangePasswordRequest::default()
    });
    change.metadata_mut().insert("token", token.parse().unwrap());
    auth.user_change_password(change).await.unwrap();
    // Ten checks take longer than the TTL.
    let before = scenario.read("checks").len();
    WAIT.block_until("more checks", || scenario.read("checks").len() > before + 10);
    assert_eq!(scenario.program_starts().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_leader_does_not_move_the_role() {
    let cluster = TestCluster::start(3).await;
    let scenario = Scenario::new(&cluster, "leader");
    let (a, first, _b) = scenario.run_pair(&["--check", "echo >>checks", "--ttl", "8s"], "");
    let leader = cluster.local.ready(TIMEOUT).await.unwrap();
    let leader_process = cluster.local.process_by_node(leader.node).unwrap();
    leader_process.kill().unwrap();
    // Ten checks take longer than the TTL, which is long so that a slow machine does not lose the role.
    let before = scenario.read("checks").len();
    WAIT.block_until("more checks", || scenario.read("checks").len() > before + 10);
    assert_eq!(scenario.program_starts().len(), 1);
    a.signal(Signal::TERM);
    scenario.wait_for_start("b", first.token);
}

#[test]
fn invalid_settings_are_reported_at_startup() {
    let cases: [(&[&str], &str); 11] = [
        (&[], "required arguments"),
        (&["--", "./no-such-program"], "cannot find the executable program"),
        (&["--vip", "192.0.2.10/24"], "--interface"),
        (
            &["--vip", "192.0.2.10/33", "--interface", "x"],
            "prefix length from 1 to 32",
        ),
        (
            &words("--vip 192.0.2.10 --vip 192.0.2.10/24 --interface x"),
            "given twice",
        ),
        (
            &["--vip", "192.0.2.10", "--interface", "no-such-link"],
            "cannot use the interface",
        ),
        (&["--ttl", "100ms", "--", "true"], "from 1s to 30s"),
        (&["--stop-margin", "3s", "--", "true"], "two thirds of --ttl"),
        (&["--start-period", "1s", "--", "true"], "--check"),
        (
            &["--check", "true", "--check-weight", "5", "--", "true"],
            "use --host-check",
        ),
        (
            &["--config", "roles.toml", "--priority", "5"],
            "cannot be used with",
        ),
    ];
    for (flags, expected) in cases {
        let arguments = [&["run", "--role", "r"][..], flags].concat();
        let output = run_quorate(&arguments);
        output.assert_failed(2, &arguments);
        assert!(output.err.contains(expected), "{output:?}");
    }
}

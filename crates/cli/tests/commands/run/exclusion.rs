//! Tests that `quorate run` never runs the program of an active/standby service on two
//! candidate hosts, whatever is killed or frozen. Each candidate has a supervisor process, and a watchdog
//! process that starts and stops the program. `wait_for_start` fails if an earlier holder's process exists.

use std::fs::{self, File};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::scenario::{Scenario, WAIT, run_scenarios};
use crate::test_cluster::TestCluster;

/// A script that ignores SIGTERM, and starts one child in its process group and one in a new session.
const IGNORES_SIGTERM: &str = "trap '' TERM; sleep 600 & setsid sleep 600 &";
/// With these flags, only the lease's deadline kills the program, and a failed candidate does not run again.
const NO_STOP_TIMEOUT: &[&str] = &["--stop-timeout", "1h", "--restart", "never"];

#[tokio::test(flavor = "multi_thread")]
async fn the_old_holder_is_gone_before_the_next_one_starts() {
    run_scenarios(&[
        ("program-killed", program_killed),
        ("supervisor-killed", supervisor_killed),
        ("supervisor-frozen", supervisor_frozen),
        ("frozen-before-the-start", frozen_before_the_start),
        ("watchdog-killed", |scenario| {
            watchdog_fails(scenario, Signal::KILL)
        }),
        ("watchdog-frozen", |scenario| {
            watchdog_fails(scenario, Signal::STOP)
        }),
        ("both-killed", both_killed),
        ("both-killed-daemon", both_killed_under_a_daemon),
        ("revoked", revoked),
    ])
    .await;
}

fn program_killed(scenario: &Scenario<'_>) {
    let (a, first, _b) = scenario.run_pair(NO_STOP_TIMEOUT, IGNORES_SIGTERM);
    kill_process(first.program, Signal::KILL).unwrap();
    scenario.wait_for_start("b", first.token);
    a.wait_for_log("released the role");
}

fn supervisor_killed(scenario: &Scenario<'_>) {
    let (a, first, _b) = scenario.run_pair(NO_STOP_TIMEOUT, IGNORES_SIGTERM);
    kill_process_group(first.program, Signal::STOP).unwrap();
    kill_process_group(a.pid(), Signal::KILL).unwrap();
    scenario.wait_for_start("b", first.token);
}

fn supervisor_frozen(scenario: &Scenario<'_>) {
    let (a, first, b) = scenario.run_pair(NO_STOP_TIMEOUT, IGNORES_SIGTERM);
    kill_process_group(a.pid(), Signal::STOP).unwrap();
    let second = scenario.wait_for_start("b", first.token);
    kill_process_group(a.pid(), Signal::CONT).unwrap();
    a.wait_for_log("released the role");
    drop(b);
    scenario.wait_for_start("a", second.token);
}

/// Candidate b freezes between winning the role and starting its program, and thaws after c has taken over.
fn frozen_before_the_start(scenario: &Scenario<'_>) {
    let (a, first, b) = scenario.run_pair(&["--restart", "never"], "");
    let pid = b.pid().as_raw_pid();
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    let watchdog = Pid::from_raw(children.trim().parse().unwrap()).unwrap();
    kill_process(watchdog, Signal::STOP).unwrap();
    a.signal(Signal::TERM);
    b.wait_for_log("acquired the role");
    b.signal(Signal::STOP);
    let _c = scenario.run_program("c", &[], "");
    scenario.wait_for_start("c", first.token);

    // Ignore the error: if this thread was slow, the supervisor has already killed the frozen watchdog.
    let _ = kill_process(watchdog, Signal::CONT);
    let stat = format!("/proc/{}/stat", watchdog.as_raw_pid());
    WAIT.block_until("the watchdog to exit", || {
        fs::read_to_string(&stat).map_or(true, |stat| stat.contains(") Z"))
    });
    b.signal(Signal::CONT);
    b.wait_for_log("released the role");
    assert!(!b.log().contains("INFO active"));
    assert!(
        scenario
            .program_starts()
            .iter()
            .all(|start| start.candidate != "b")
    );
}

fn watchdog_fails(scenario: &Scenario<'_>, signal: Signal) {
    let hook = "echo standby $QUORATE_FENCING_TOKEN >>events";
    let hook = ["--on-standby", hook, "--standby-time", "500ms"];
    let (mut a, first, _b) = scenario.run_pair(&[NO_STOP_TIMEOUT, &hook[..]].concat(), IGNORES_SIGTERM);
    kill_process(first.watchdog, signal).unwrap();
    scenario.wait_for_start("b", first.token);
    assert!(
        scenario.wait_for_event(&format!("standby {}", first.token)) < scenario.wait_for_event("start b")
    );
    assert_eq!(a.exit_code(), Some(1));
    assert!(a.log().contains("the watchdog"));
}

fn both_killed(scenario: &Scenario<'_>) {
    let (a, first, _b) = scenario.run_pair(NO_STOP_TIMEOUT, "trap '' TERM HUP; sleep 600 &");
    // Freeze the supervisor first, so that neither it nor the watchdog can react to the other's death.
    a.signal(Signal::STOP);
    kill_process(first.watchdog, Signal::KILL).unwrap();
    a.signal(Signal::KILL);
    scenario.wait_for_start("b", first.token);
}

/// Kills the supervisor and the watchdog of a program that acts like a daemon: it closes its inherited
/// descriptors, starts a child in a new session, and drops root privileges if it has them.
fn both_killed_under_a_daemon(scenario: &Scenario<'_>) {
    let script = r#"
        for fd in {3..255}; do eval "exec $fd>&-"; done
        (exec 9>>escaped; flock 9; exec setsid sh -c 'echo escaped >>events; exec sleep 600') &
        echo $! >escaped.pid
        exec 9>>lock; flock 9; echo $PPID >watchdog.pid
        [ $UID = 0 ] && user='setpriv --reuid=65534'
        exec $user sh -c 'echo started; sleep 600 & wait' >>events"#;
    let a = scenario.run_candidate("a", &["--", "bash", "-c", script]);
    scenario.wait_for_event("escaped");
    scenario.wait_for_event("started");
    let pid = |file| Pid::from_raw(scenario.read(file).trim().parse().unwrap()).unwrap();
    a.signal(Signal::STOP);
    kill_process(pid("watchdog.pid"), Signal::KILL).unwrap();
    a.signal(Signal::KILL);
    let wait_for_end =
        |file| WAIT.block_until(file, || File::open(scenario.path(file)).unwrap().try_lock().ok());
    wait_for_end("lock");
    // Without a cgroup, nothing kills a process that has left the process group, so the test must.
    if a.log().contains("the program gets no cgroup") {
        kill_process(pid("escaped.pid"), Signal::KILL).unwrap()
    } else {
        wait_for_end("escaped")
    }
}

fn revoked(scenario: &Scenario<'_>) {
    let (_a, first, _b) = scenario.run_pair(NO_STOP_TIMEOUT, IGNORES_SIGTERM);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = scenario.cluster.local.client().unwrap();
        client.roles().revoke(scenario.role, None).await.unwrap();
    });
    scenario.wait_for_start("b", first.token);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_program_stops_while_the_cluster_is_frozen_and_restarts_afterwards() {
    let cluster = TestCluster::start(1).await;
    let scenario = Scenario::new(&cluster, "silent");
    let _a = scenario.run_program("a", NO_STOP_TIMEOUT, IGNORES_SIGTERM);
    let first = scenario.wait_for_first_start("a");
    let replica = &cluster.local.processes()[0];
    replica.pause().unwrap();
    WAIT.block_until("the program to end", || {
        File::open(scenario.path("lock")).unwrap().try_lock().ok()
    });
    replica.resume().unwrap();
    scenario.wait_for_start("a", first.token);
}

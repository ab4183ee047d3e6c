//! Tests the text that `quorate dev` renders for a given cluster state.

use quorate_client::v1;

use super::*;
use crate::dev::event::{Action, AssignmentCounts, Event, RunState, SessionState};
use crate::dev::state::{ReplicaInfo, Settings};
use crate::dev::test_support::{action_event, leader_event, ms, process_event, status_event, worker_event};

fn state(replicas: usize) -> State {
    let mut state = State::new(Settings {
        started_at: ms(0),
        profile: "zone".to_owned(),
        directory: "/tmp/quorate-dev-Abc123".to_owned(),
        workers: 4,
        has_load: true,
        is_debug_build: false,
    });
    state.console_address = "127.0.0.1:15007".to_owned();
    let names = ["a", "b", "c", "d", "e"];
    state.set_replicas((1..).zip(&names[..replicas]).map(|(node, name)| ReplicaInfo {
        node,
        name: (*name).to_owned(),
        client_address: format!("127.0.0.1:{}", 15_000 + 4 * node),
        log_path: format!("/tmp/quorate-dev-Abc123/{name}/log"),
    }));
    state
}

fn status(node: u64, role: v1::Role, index: u64) -> Event {
    let topology = v1::Topology {
        node_id: node,
        term: 2,
        ..Default::default()
    };
    let change = (role == v1::Role::Leader).then(|| v1::LeaderChange {
        term: 2,
        node_id: node,
        reason: v1::LeaderChangeReason::Crash.into(),
        took_us: 8_100,
        phases: [
            ("detected", 61_001),
            ("witnessed", 61_002),
            ("candidate", 61_003),
            ("elected", 61_008),
            ("first_commit", 61_010),
        ]
        .map(|(name, at)| v1::Phase {
            name: name.to_owned(),
            monotonic_ns: ms(at).0,
        })
        .to_vec(),
        ..Default::default()
    });
    let response = v1::StatusResponse {
        topology: Some(topology),
        role: role.into(),
        boot_count: 1,
        uptime_ms: 62_000,
        last_log_index: index,
        committed_index: index - 1,
        applied_index: index - 1,
        snapshot_index: 10_000,
        flush_p50_us: 1_234,
        flush_p99_us: 5_678,
        last_leader_change: change,
        ..Default::default()
    };
    let replica = usize::try_from(node - 1).expect("the node id is small");
    status_event(replica, response)
}

/// The state after a minute, with a killed leader and a paused follower.
fn after_failover(replicas: usize) -> State {
    let mut state = state(replicas);
    for replica in 0..replicas {
        let pid = u32::try_from(replica).ok().map(|pid| 4_000 + pid);
        state.apply(ms(1), process_event(replica, pid, RunState::Running));
    }
    state.apply(ms(500), leader_event(1, 1));
    state.apply(ms(600), Event::Stage(Stage::Running));
    for number in 0..4 {
        state.apply(ms(700), worker_event(number, SessionState::Ready { epoch: 1 }));
    }
    // Worker 0 is a proxy, and has no assignments.
    for (number, channels, segments, index_tasks) in [(1, 7, 24, 0), (2, 7, 0, 0), (3, 0, 0, 2)] {
        let held = AssignmentCounts {
            channels,
            segments,
            index_tasks,
        };
        state.apply(ms(750), Event::Assignments { number, held });
    }
    state.apply(ms(800), status(1, v1::Role::Leader, 11_900));
    for at in (60_000..=61_000).step_by(5) {
        state.apply(ms(at), Event::WriteSent);
        state.apply(ms(at), Event::WriteAcknowledged);
    }
    state.apply(ms(61_000), action_event(0, Action::Kill));
    let ended = RunState::Exited("signal: 9 (SIGKILL)".to_owned());
    state.apply(ms(61_001), process_event(0, None, ended));
    state.apply(ms(61_011), leader_event(2, 2));
    state.apply(ms(61_013), Event::WriteAcknowledged);
    state.apply(ms(61_014), worker_event(3, SessionState::Jeopardy));
    state.apply(ms(61_990), status(2, v1::Role::Leader, 12_345));
    for node in 3..=replicas {
        let node = u64::try_from(node).expect("the node id is small");
        state.apply(ms(61_990), status(node, v1::Role::Follower, 12_340));
    }
    state.apply(ms(61_995), process_event(2, Some(4_002), RunState::Paused));
    state.apply(ms(62_000), Event::Tick);
    state
}

fn rendered(state: &State, width: usize, height: usize) -> Vec<String> {
    screen(state, width, height)
        .iter()
        .map(Line::plain_text)
        .collect()
}

#[test]
fn a_screen_of_three_replicas_at_80_columns() {
    let want = [
        "quorate dev  3 replicas  profile zone  up 1:02  /tmp/quorate-dev-Abc123",
        "leader b  term 2  for 0:00  failovers 1",
        "etcd endpoints 127.0.0.1:15004,127.0.0.1:15008,127.0.0.1:15012",
        "no quorum: 1 of 3 replicas running, writes need 2; press 1 then r to start a",
        "    REPLICA  PROCESS     ROLE          LAST COMMITTED  APPLIED SNAPSHOT FSYNC ms",
        "> 1 a        signal 9    -            11900     11899    11899    10000      1.2",
        "  2 b        pid 4001    leader       12345     12344    12344    10000      1.2",
        "  3 c        paused      silent       12340     12339    12339    10000      1.2",
        "    console http://127.0.0.1:15007  log of a: /tmp/quorate-dev-Abc123/a/log",
        "",
        "SESSIONS Ready 3 of 4  Jeopardy 1  Fenced 0  Connecting 0  (fenced so far 0)",
        "WRITES   acknowledged 202  failed 0  waiting 0  100/s  last 987 ms ago",
        "READS    completed 0  failed 0  (use --empty for an idle cluster)",
        "WORK     data-1 7  index-1 2  query-1 7+24",
        "",
        "LAST FAILOVER a -> b  term 2  crash, election 8.1 ms  989 ms ago",
        "  clients waited 13.0 ms between two acknowledged writes; sessions lost 0",
        "  kill -> det. 1.0, wit. 2.0, cand. 3.0, elect. 8.0, commit 10.0, ack 13.0 ms",
        "",
    ];
    let lines = rendered(&after_failover(3), 80, 24);
    for (number, (line, want)) in lines.iter().zip(want).enumerate() {
        assert_eq!(line, want, "line {number} of\n{}", lines.join("\n"));
    }
    assert_eq!(lines.len(), 24);
    assert_eq!(lines[23], KEY_HELP, "the key help fits on the last line");
    assert!(KEY_HELP.contains("s:pause c:resume t:stop"));
}

#[test]
fn an_empty_cluster_shows_no_counters_and_waits_for_no_write_after_a_failover() {
    let mut state = state(3);
    state.settings.has_load = false;
    state.apply(ms(500), leader_event(1, 1));
    state.apply(ms(600), Event::Stage(Stage::Running));
    state.apply(ms(61_011), leader_event(2, 2));
    state.apply(ms(61_990), status(2, v1::Role::Leader, 10));
    let text = rendered(&state, 80, 24).join("\n");
    assert!(text.contains(NO_LOAD) && !text.contains("WRITES"), "{text}");
    assert!(
        text.contains("failover a -> b, term 2, crash: the outage is not measured"),
        "{text}"
    );
}

#[test]
fn only_an_unoptimised_build_names_the_command_for_real_times() {
    for is_debug_build in [false, true] {
        let mut state = state(5);
        state.settings.is_debug_build = is_debug_build;
        let lines = rendered(&state, 80, 24);
        assert_eq!(lines.iter().any(|line| line == DEBUG_BUILD), is_debug_build);
    }
}

#[test]
fn a_wide_screen_shows_more_of_each_replica() {
    let want = [
        "    REPLICA  PROCESS     ROLE       TERM      LAST  COMMITTED   APPLIED  SNAPSHOT  BEHIND  FSYNC p50/p99 ms      UP BOOT",
        "> 1 a        signal 9    -             2     11900      11899     11899     10000     445           1.2/5.7    1:02    1",
        "  2 b        pid 4001    leader        2     12345      12344     12344     10000       0           1.2/5.7    1:02    1",
    ];
    let lines = rendered(&after_failover(3), 120, 40);
    for (line, want) in lines[4..].iter().zip(want) {
        assert_eq!(line, want, "\n{}", lines.join("\n"));
    }
}

#[test]
fn screen_never_exceeds_the_terminal_size() {
    for replicas in [0, 1, 3, 5] {
        let state = if replicas < 3 {
            state(replicas)
        } else {
            after_failover(replicas)
        };
        for (width, height) in [
            (0, 0),
            (1, 1),
            (20, 5),
            (79, 23),
            (80, 24),
            (100, 30),
            (120, 40),
            (300, 100),
        ] {
            let lines = screen(&state, width, height);
            assert_eq!(lines.len(), height, "{replicas} replicas at {width}x{height}");
            let widest = lines.iter().map(Line::width).max().unwrap_or_default();
            assert!(
                widest <= width,
                "{replicas} replicas at {width}x{height}: {widest}"
            );
        }
    }
}

#[test]
fn five_replicas_leave_space_for_messages_at_80x24() {
    let lines = rendered(&after_failover(5), 80, 24);
    let matching = lines
        .iter()
        .filter(|line| line.contains("failover a -> b"))
        .count();
    assert_eq!(matching, 1, "\n{}", lines.join("\n"));
    assert!(
        lines[2].len() <= 80 && lines[2].ends_with("127.0.0.1:15016"),
        "{}",
        lines[2]
    );
}

#[test]
fn second_line_shows_the_leader_or_the_stage() {
    let mut state = after_failover(3);
    let cases = [
        (None, "leader b  term 2  for 0:00  failovers 1"),
        (
            Some(process_event(1, Some(4_001), RunState::Paused)),
            "leader b does not respond  term 2  for 0:01  failovers 1",
        ),
        (Some(Event::Leader(None)), "no leader for 500 ms"),
        (
            Some(Event::Stage(Stage::Starting("waiting for a leader".to_owned()))),
            "starting: waiting for a leader",
        ),
        (Some(Event::Stage(Stage::Stopping)), "stopping"),
    ];
    for (event, want) in cases {
        if let Some(event) = event {
            state.apply(ms(62_000), event);
            state.apply(ms(62_500), Event::Tick);
        }
        let lines = rendered(&state, 80, 24);
        assert_eq!(lines[1], want);
    }
}

#[test]
fn warnings_are_shown_until_the_status_is_stale() {
    let mut state = after_failover(3);
    let response = v1::StatusResponse {
        warnings: vec!["node 1 cannot be reached".to_owned()],
        ..Default::default()
    };
    state.apply(ms(62_000), status_event(1, response));
    let line = |state: &State| rendered(state, 80, 24)[9].clone();
    assert_eq!(line(&state), "    ! b: node 1 cannot be reached");
    state.apply(ms(70_000), Event::Tick);
    assert_eq!(line(&state), "");
}

#[test]
fn line_mode_report_has_the_same_content_as_the_screen() {
    let report: Vec<String> = report(&after_failover(3), 120)
        .iter()
        .map(Line::plain_text)
        .collect();
    for want in [
        "leader b  term 2",
        "no quorum: 1 of 3 replicas running, writes need 2; type: start a",
        "2 b        pid 4001    leader",
        "WRITES   acknowledged 202",
        "acknowledged 13.0 ms",
    ] {
        assert!(
            report.iter().any(|line| line.contains(want)),
            "{want}:\n{}",
            report.join("\n")
        );
    }
}

#[test]
fn control_characters_in_messages_are_replaced() {
    let mut state = after_failover(3);
    state.apply(
        ms(62_000),
        Event::Message(Style::Bad, "evil \u{1b}[2J\n".to_owned()),
    );
    let lines = rendered(&state, 80, 24);
    assert!(
        lines.iter().any(|line| line.ends_with("evil ?[2J?")),
        "\n{}",
        lines.join("\n")
    );
}

#[test]
fn a_lost_quorum_is_shown_until_it_is_back() {
    let mut state = after_failover(5);
    let shown = |state: &State| {
        let mut lines = rendered(state, 80, 24);
        lines.retain(|line| line.contains("quorum"));
        lines
    };
    assert!(shown(&state).is_empty(), "three of five are running");
    state.apply(ms(62_000), process_event(0, Some(1), RunState::Running));
    for replica in [3, 4] {
        state.apply(ms(62_000), process_event(replica, None, RunState::Paused));
    }
    let want = "no quorum: 2 of 5 replicas running, writes need 3; press 3 then c to resume c";
    assert_eq!(shown(&state), [want]);
    state.apply(ms(62_000), process_event(2, Some(4_002), RunState::Running));
    assert!(shown(&state).is_empty());
}

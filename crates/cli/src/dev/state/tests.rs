//! Tests how events change the state of `quorate dev`, and which messages they produce.

use super::*;
use crate::dev::test_support::{action_event, leader_event, ms, process_event, status_event, worker_event};

fn replica_info(node: u64) -> ReplicaInfo {
    ReplicaInfo {
        node,
        name: char::from(b'a' + u8::try_from(node).expect("the node id is small") - 1).to_string(),
        client_address: format!("127.0.0.1:{}", 20_000 + node * 4),
        log_path: "/tmp/x/log".to_owned(),
    }
}

fn cluster(workers: usize) -> State {
    let settings = Settings {
        started_at: ms(0),
        profile: "zone".to_owned(),
        directory: "/tmp/x".to_owned(),
        workers,
        has_load: true,
        is_debug_build: false,
    };
    let mut state = State::new(settings);
    state.set_replicas((1..=3).map(replica_info));
    state.apply(ms(1), Event::Stage(Stage::Running));
    for replica in 0..3 {
        let pid = u32::try_from(replica).ok().map(|pid| pid + 100);
        state.apply(ms(1), process_event(replica, pid, RunState::Running));
    }
    state.apply(ms(2), leader_event(1, 1));
    state.take_unprinted();
    state
}

fn new_messages(state: &mut State) -> Vec<String> {
    state
        .take_unprinted()
        .into_iter()
        .map(|message| message.text)
        .collect()
}

fn status_after_election(node: u64, term: u64) -> Event {
    let phases = [("detected", 1_001), ("elected", 1_008)];
    let phases = phases.map(|(name, at)| v1::Phase {
        name: name.to_owned(),
        monotonic_ns: ms(at).0,
    });
    let change = v1::LeaderChange {
        term,
        node_id: node,
        reason: v1::LeaderChangeReason::Crash.into(),
        took_us: 9_000,
        phases: phases.to_vec(),
        ..Default::default()
    };
    let response = v1::StatusResponse {
        role: v1::Role::Leader.into(),
        last_leader_change: Some(change),
        ..Default::default()
    };
    let replica = usize::try_from(node - 1).expect("the node id is small");
    status_event(replica, response)
}

#[test]
fn killing_the_leader_reports_each_step_and_the_pause_in_writes() {
    let mut state = cluster(0);
    for at in [980, 990, 999] {
        state.apply(ms(at), Event::WriteSent);
        state.apply(ms(at), Event::WriteAcknowledged);
    }
    let leader = state.index_of(&ReplicaRef::Leader).expect("there is a leader");
    state.apply(ms(1_000), action_event(leader, Action::Kill));
    assert_eq!(new_messages(&mut state), ["kill -9 a (the leader)"]);
    let ended = RunState::Exited("signal: 9 (SIGKILL)".to_owned());
    state.apply(ms(1_001), process_event(0, None, ended));
    assert_eq!(
        new_messages(&mut state),
        ["replica a exited: signal: 9 (SIGKILL)", "no leader"]
    );
    state.apply(ms(1_002), Event::Leader(None));
    assert!(
        new_messages(&mut state).is_empty(),
        "the loss of the leader was already reported"
    );
    assert!(state.index_of(&ReplicaRef::Leader).is_err());
    state.apply(ms(1_010), leader_event(3, 2));
    assert_eq!(new_messages(&mut state), ["leader c, term 2 (was a)"]);
    state.apply(ms(1_012), Event::WriteAcknowledged);
    state.apply(ms(1_100), status_after_election(3, 2));
    state.apply(ms(1_400), Event::Tick);
    assert!(new_messages(&mut state).is_empty(), "too early to report");
    state.apply(ms(1_420), Event::Tick);
    let want = "failover a -> c, term 2, crash: clients waited 13.0 ms between two acknowledged writes; \
                kill -> detected 1.0, elected 8.0, acknowledged 12.0 ms";
    assert_eq!(new_messages(&mut state), [want]);
    state.apply(ms(60_000), Event::Tick);
    assert!(
        new_messages(&mut state).is_empty(),
        "the failover is reported once"
    );
    assert_eq!(state.failover_count, 1);
}

#[test]
fn election_report_with_another_term_or_leader_is_ignored() {
    let mut state = cluster(0);
    state.apply(ms(1_010), leader_event(3, 2));
    for event in [status_after_election(3, 1), status_after_election(2, 2)] {
        state.apply(ms(1_020), event);
        assert_eq!(
            state
                .failover
                .as_ref()
                .map(|failover| failover.election.is_none()),
            Some(true)
        );
    }
}

#[test]
fn unfinished_failover_is_reported_when_the_leader_changes_again() {
    let written = "clients waited 20.0 ms between two acknowledged writes";
    let cases = [
        (None, true, format!("reason unknown: {written}")),
        (
            Some(Action::Transfer),
            true,
            format!("transfer: {written}; transfer -> acknowledged 15.0 ms"),
        ),
        (
            Some(Action::Transfer),
            false,
            "transfer: the leader changed again before writes resumed".to_owned(),
        ),
    ];
    for (action, is_written, want) in cases {
        let mut state = cluster(0);
        state.apply(ms(1_000), Event::WriteAcknowledged);
        if let Some(action) = action {
            state.apply(ms(1_005), action_event(0, action));
        }
        state.apply(ms(1_010), leader_event(3, 2));
        if is_written {
            state.apply(ms(1_020), Event::WriteAcknowledged);
        }
        state.take_unprinted();
        state.apply(ms(1_100), leader_event(2, 3));
        let want = [
            format!("failover a -> c, term 2, {want}"),
            "leader b, term 3 (was c)".to_owned(),
        ];
        assert_eq!(new_messages(&mut state), want);
        assert_eq!(state.failover_count, 2);
    }
}

#[test]
fn only_a_recent_action_on_the_leader_counts_as_the_cause() {
    let cases = [
        (
            "the leader was killed",
            0,
            Action::Kill,
            5_000,
            Some(Action::Kill),
        ),
        (
            "the leader was paused",
            0,
            Action::Pause,
            5_000,
            Some(Action::Pause),
        ),
        ("a follower was killed", 1, Action::Kill, 5_000, None),
        ("the leader was resumed", 0, Action::Resume, 5_000, None),
        (
            "leadership was handed over",
            0,
            Action::Transfer,
            5_000,
            Some(Action::Transfer),
        ),
        ("the kill was long ago", 0, Action::Kill, 500_000, None),
    ];
    for (name, replica, action, elected_at, want) in cases {
        let mut state = cluster(0);
        state.apply(ms(1_000), action_event(replica, action));
        state.apply(ms(elected_at), leader_event(3, 2));
        let cause = state.failover.as_ref().and_then(|failover| failover.cause);
        assert_eq!(cause.map(|(_, action)| action), want, "{name}");
    }
}

#[test]
fn elections_during_startup_are_not_failovers() {
    let mut state = cluster(0);
    state.apply(ms(3), Event::Stage(Stage::Starting("waiting".to_owned())));
    state.apply(ms(4), leader_event(1, 2));
    assert_eq!(new_messages(&mut state), ["waiting", "leader a, term 2"]);
    assert_eq!((state.failover_count, state.failover.is_none()), (0, true));
}

#[test]
fn rediscovering_the_same_leader_is_not_a_failover() {
    let mut state = cluster(0);
    let a = Some(LeaderTerm { node: 1, term: 1 });
    state.apply(ms(10), Event::Leader(a));
    state.apply(ms(20), Event::Leader(None));
    state.apply(ms(30), Event::Leader(None));
    state.apply(ms(40), Event::Leader(a));
    assert_eq!(new_messages(&mut state), ["no leader", "leader a again, term 1"]);
    assert_eq!((state.failover_count, state.failover.is_none()), (0, true));
}

#[test]
fn status_restores_a_leader_that_kept_its_term() {
    let mut state = cluster(0);
    state.apply(
        ms(10),
        process_event(0, None, RunState::Exited("exit status: 0".to_owned())),
    );
    let leader_status = |term| {
        let topology = Some(v1::Topology {
            term,
            ..Default::default()
        });
        let response = v1::StatusResponse {
            role: v1::Role::Leader.into(),
            topology,
            ..Default::default()
        };
        status_event(0, response)
    };
    state.apply(ms(20), leader_status(7));
    assert_eq!(state.leader, None, "only the client reports a new term");
    state.apply(ms(30), leader_status(1));
    let want = [
        "replica a exited: exit status: 0",
        "no leader",
        "leader a again, term 1",
    ];
    assert_eq!(new_messages(&mut state), want);
}

#[test]
fn restarted_replica_is_reported_once() {
    let mut state = cluster(0);
    let follower = || {
        let response = v1::StatusResponse {
            role: v1::Role::Follower.into(),
            ..Default::default()
        };
        status_event(1, response)
    };
    state.apply(ms(10), follower());
    assert!(
        new_messages(&mut state).is_empty(),
        "the first start is not reported as a restart"
    );
    state.apply(
        ms(20),
        process_event(1, None, RunState::Exited("exit status: 0".to_owned())),
    );
    state.apply(ms(30), follower());
    state.apply(ms(40), process_event(1, Some(7), RunState::Running));
    let forming = v1::StatusResponse {
        role: v1::Role::Forming.into(),
        ..Default::default()
    };
    state.apply(ms(50), status_event(1, forming));
    state.apply(ms(60), follower());
    state.apply(ms(70), follower());
    let want = [
        "replica b exited: exit status: 0",
        "replica b started, pid 7",
        "replica b is back as follower",
    ];
    assert_eq!(new_messages(&mut state), want);
}

#[test]
fn sessions_fenced_during_a_failover_are_counted() {
    let mut state = cluster(2);
    let ready = SessionState::Ready { epoch: 1 };
    for number in 0..2 {
        state.apply(ms(10), worker_event(number, ready));
    }
    state.apply(ms(20), worker_event(0, SessionState::Fenced));
    state.apply(ms(30), leader_event(3, 2));
    state.apply(ms(40), worker_event(1, SessionState::Fenced));
    assert_eq!(state.failover.as_ref().unwrap().sessions_lost, 1);
    assert_eq!(new_messages(&mut state)[0], "all 2 workers have their sessions");
}

#[test]
fn failure_messages_are_rate_limited() {
    let mut state = cluster(0);
    for at in 10..100 {
        state.apply(ms(at), Event::WriteFailed(format!("no response within {at} ms")));
    }
    state.apply(ms(5_010), Event::ReadFailed("refused".to_owned()));
    let want = [
        "a write failed: no response within 10 ms",
        "a read failed: refused",
    ];
    assert_eq!(new_messages(&mut state), want);
    assert_eq!((state.load.failed, state.load.reads_failed), (90, 1));
}

#[test]
fn only_the_latest_messages_are_kept() {
    let mut state = cluster(0);
    for number in 0..1_000 {
        state.apply(ms(number), Event::Message(Style::Plain, number.to_string()));
        state.take_unprinted();
    }
    assert_eq!(state.messages.len(), MESSAGES_MAX);
    assert_eq!(
        state.messages.back().map(|message| message.text.as_str()),
        Some("999")
    );
}

#[test]
fn replicas_are_found_and_selected() {
    let mut state = cluster(0);
    let named = |name: &str| ReplicaRef::Named(name.to_owned());
    assert_eq!(state.index_of(&named("c")), Ok(2));
    assert_eq!(state.index_of(&ReplicaRef::Leader), Ok(0));
    let unknown = state
        .index_of(&named("z\u{7}"))
        .expect_err("no replica has this name");
    assert_eq!(unknown, "there is no replica \"z?\"; the replicas are a, b, c");
    for (by, want) in [(1, 1), (1, 2), (1, 0), (-1, 2)] {
        state.move_selection(by);
        assert_eq!(state.index_of(&ReplicaRef::Selected), Ok(want));
    }
    state.select(9);
    assert_eq!(state.selected_index, 2);
    state.select(1);
    assert_eq!(state.selected_index, 1);
}

#[test]
fn each_step_back_to_a_quorum_is_printed_once() {
    let mut state = cluster(0);
    let exited = || RunState::Exited("exit status: 0".to_owned());
    let lost = |running: u32, command: &str| {
        vec![format!(
            "no quorum: {running} of 3 replicas running, writes need 2; type: {command}"
        )]
    };
    let steps = [
        (2, exited(), vec![]),
        (1, RunState::Paused, lost(1, "resume b")),
        (1, exited(), lost(1, "start b")),
        (0, RunState::Paused, lost(0, "resume a")),
        (0, RunState::Running, lost(1, "start b")),
        (2, RunState::Running, vec!["a quorum is running again".to_owned()]),
        (1, RunState::Running, vec![]),
    ];
    for (replica, run_state, want) in steps {
        state.apply(ms(10), process_event(replica, None, run_state));
        state.apply(ms(10), Event::Tick);
        let mut messages = new_messages(&mut state);
        messages.retain(|text| text.contains("quorum"));
        assert_eq!(messages, want);
    }
}

#[test]
fn the_quorum_is_not_reported_during_startup_or_shutdown() {
    for stage in [Stage::Starting("waiting".to_owned()), Stage::Stopping] {
        let mut state = cluster(0);
        for replica in 0..2 {
            state.apply(ms(10), process_event(replica, None, RunState::Paused));
        }
        state.take_unprinted();
        state.apply(ms(20), Event::Stage(stage));
        assert_eq!(state.lost_quorum, None);
        assert!(!new_messages(&mut state).concat().contains("quorum"));
    }
}

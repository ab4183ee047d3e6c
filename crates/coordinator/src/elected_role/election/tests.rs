//! Tests of the election of one holder among the candidates for an active/standby service. A grant is one
//! holder's tenure, identified by a fencing token. `beat` sends a heartbeat, and returns the role's status.

use quorate_state::feature;

use super::*;
use crate::command::CoordinatorCommand as Command;
use crate::fixture::{Outcome, TestState, format_outcome};
use crate::reply::CoordinatorReply as Reply;

/// An election for the role `db`. Each candidate's name is also its id, and a final digit is its priority.
struct Election {
    state: TestState,
    now_ms: u64,
    sequence: u64,
}

impl Election {
    /// The first of `names` holds the role.
    fn with_candidates(names: &[&str]) -> Self {
        let state = TestState::at_feature_level(feature::ROLES);
        let mut election = Self {
            state,
            now_ms: 1_000,
            sequence: 0,
        };
        for (index, name) in names.iter().enumerate() {
            assert!(!election.beat(name).holds, "the first heartbeat only registers");
            assert_eq!(election.beat(name).holds, index == 0);
        }
        election
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.state.apply_at(self.now_ms, &command)
    }

    fn try_beat(&mut self, name: &str, change: impl FnOnce(&mut RoleHeartbeat)) -> Outcome {
        self.sequence += 1;
        let mut heartbeat = RoleHeartbeat {
            role: "db".into(),
            candidate: id(name),
            name: name.into(),
            priority: name
                .chars()
                .last()
                .and_then(|last| last.to_digit(10))
                .unwrap_or(0),
            ttl_ms: 3_000,
            eligible: true,
            sequence: self.sequence,
            cluster: id("first"),
            uptime_ms: 60_000,
            ..RoleHeartbeat::default()
        };
        change(&mut heartbeat);
        self.apply(Command::RoleHeartbeat(heartbeat))
    }

    fn beat_with(&mut self, name: &str, change: impl FnOnce(&mut RoleHeartbeat)) -> RoleStatus {
        match self.try_beat(name, change) {
            Ok(Reply::Role(status)) => status,
            other => panic!("{other:?}"),
        }
    }

    fn beat(&mut self, name: &str) -> RoleStatus {
        self.beat_with(name, |_| ())
    }

    fn release(&mut self, name: &str) -> RoleStatus {
        let token = self.role().status().token;
        self.beat_with(name, |heartbeat| heartbeat.released = token)
    }

    fn resign(&mut self, name: &str) {
        self.beat_with(name, |heartbeat| heartbeat.resign = true);
    }

    fn expire(&mut self, name: &str, sequence: u64) {
        let expiry = ExpireRoleCandidate {
            role: "db".into(),
            candidate: id(name),
            sequence,
        };
        assert!(self.apply(Command::ExpireRoleCandidate(expiry)).is_ok());
    }

    /// Moves the grant `token` to the candidate `to`. With `revoke`, the holder may no longer renew.
    fn transfer(&mut self, token: u64, to: &str, revoke: bool) -> Outcome {
        self.apply(Command::TransferRole(TransferRole {
            role: "db".into(),
            token,
            to: to.into(),
            revoke,
        }))
    }

    fn role(&self) -> ElectedRole {
        self.state.image().role("db").expect("the role")
    }

    fn sequence_of(&self, name: &str) -> u64 {
        self.role().candidate(&id(name)).expect("a candidate").sequence
    }
}

fn id(name: &str) -> Bytes {
    Bytes::copy_from_slice(name.as_bytes())
}

#[test]
fn a_grant_ends_only_by_release_or_by_an_expiry_of_the_latest_heartbeat() {
    let mut election = Election::with_candidates(&["a1", "b9"]);
    let (token, old_sequence) = (election.role().status().token, election.sequence_of("a1"));
    election.now_ms += 1_000_000;
    assert!(!election.beat("b9").holds, "time alone ends no grant");
    assert!(!election.beat_with("b9", |beat| beat.released = token).holds);
    assert!(election.beat_with("a1", |beat| beat.released = token - 1).holds);
    election.expire("a1", old_sequence);
    assert!(!election.beat("b9").holds, "the holder has renewed since");
    election.expire("a1", election.sequence_of("a1"));
    let granted = election.beat("b9");
    assert!(granted.holds && granted.token > token);
}

#[test]
fn tokens_rise_after_a_role_was_removed_and_while_the_clock_is_stopped() {
    let mut election = Election::with_candidates(&[]);
    let mut tokens = Vec::new();
    for _ in 0..3 {
        election.beat("a");
        tokens.push(election.beat("a").token);
        election.resign("a");
        assert_eq!(election.state.image().roles(), []);
    }
    assert_eq!(tokens, [1_000, 1_001, 1_002]);
}

#[test]
fn vacant_role_goes_to_eligible_candidates_in_priority_order() {
    let mut election = Election::with_candidates(&["a1", "b2", "c3", "d4"]);
    election.beat_with("d4", |beat| beat.eligible = false);
    election.resign("a1");
    election.now_ms += 10 * WAIT_PER_RANK_MS;
    assert!(!election.beat_with("d4", |beat| beat.eligible = false).holds);
    assert!(
        !election.beat("b2").holds,
        "b2 must wait for c3, counted from the first heartbeat of an eligible candidate"
    );
    assert!(election.beat("c3").holds);

    election.beat("d4");
    election.resign("c3");
    assert!(!election.beat("b2").holds);
    election.now_ms += WAIT_PER_RANK_MS - 1;
    assert!(!election.beat("b2").holds);
    election.now_ms += 1;
    assert!(
        election.beat("b2").holds,
        "b2 has waited WAIT_PER_RANK_MS for the silent d4"
    );
}

#[test]
fn a_restarted_candidate_does_not_inherit_the_role() {
    let mut election = Election::with_candidates(&["a"]);
    for _ in 0..2 {
        assert!(!election.beat_with("a", |beat| beat.candidate = id("again")).holds);
    }
    assert_eq!(election.role().candidates.len(), 2);
}

#[test]
fn a_repeated_or_late_heartbeat_changes_nothing() {
    let mut election = Election::with_candidates(&["a", "b"]);
    let before = election.role();
    for sequence in [1, election.sequence_of("a")] {
        let late = |beat: &mut RoleHeartbeat| (beat.sequence, beat.eligible) = (sequence, false);
        assert!(election.beat_with("a", late).holds);
        assert_eq!(election.role(), before);
    }
    election.beat_with("a", |beat| beat.ttl_ms = 1_000);
    assert_eq!(election.role().holding_candidate().map(|a| a.ttl_ms), Some(3_000));
}

#[test]
fn preemption_waits_for_its_delay_and_for_the_release() {
    let mut election = Election::with_candidates(&["a5", "b5", "c9"]);
    let preempting = |beat: &mut RoleHeartbeat| beat.preempt_after_ms = Some(2_000);
    election.now_ms += 5_000;
    assert!(
        !election.beat("c9").stop_requested,
        "preemption is off by default"
    );
    assert!(
        !election.beat_with("b5", preempting).stop_requested,
        "an equal priority does not preempt"
    );
    election.beat_with("c9", |beat| beat.eligible = false);
    for (step_ms, is_due) in [(0, false), (1_999, false), (1, true), (60_000, true)] {
        election.now_ms += step_ms;
        let status = election.beat_with("c9", preempting);
        assert_eq!((status.stop_requested, status.holds), (is_due, false));
    }
    assert!(election.beat("a5").holds);
    assert!(!election.release("a5").holds);
    assert!(election.beat("c9").holds);
}

#[test]
fn a_transfer_overrides_priority_and_is_safe_to_repeat() {
    let mut election = Election::with_candidates(&["a9", "b1", "c5"]);
    let token = election.role().status().token;
    assert!(election.transfer(token, "a9", false).is_ok());
    assert!(
        !election.role().status().stop_requested,
        "a9 already holds the role"
    );
    assert!(election.transfer(token, "b1", false).is_ok());
    assert!(election.beat("a9").stop_requested && !election.beat("b1").holds);
    assert!(!election.release("a9").holds && !election.beat("c5").holds);
    assert!(election.beat("b1").holds);
    // `token` is out of date now, so this transfer does nothing.
    assert!(election.transfer(token, "", true).is_ok());
    assert!(!election.role().status().stop_requested);
}

#[test]
fn a_revoked_holder_cannot_renew_and_keeps_the_role_until_it_expires() {
    let mut election = Election::with_candidates(&["a", "b"]);
    let old_sequence = election.sequence_of("a");
    assert!(election.transfer(0, "", true).is_ok());
    assert!(election.transfer(0, "", false).is_ok());
    let status = election.beat("a");
    assert!(status.holds && status.revoked && !election.beat("b").holds);
    election.expire("a", old_sequence);
    assert!(election.beat("b").holds);
}

#[test]
fn a_new_or_restored_cluster_grants_no_role_until_unrecorded_grants_have_expired() {
    let mut fresh = Election::with_candidates(&[]);
    for (uptime_ms, holds) in [(0, false), (3_299, false), (3_300, true)] {
        let status = fresh.beat_with("a", |beat| beat.uptime_ms = uptime_ms);
        assert_eq!(status.holds, holds);
    }

    let mut election = Election::with_candidates(&["a", "b"]);
    election.resign("a");
    let mut restored = election.state.clone();
    // This grant is missing from `restored`, which stands for a backup.
    let lost = election.beat_with("b", |beat| beat.uptime_ms = 0);
    assert!(lost.holds, "a restart of the same cluster does not wait");

    for (sequence, uptime_ms, holds) in [(100, 3_300, false), (101, 32_999, false), (102, 33_000, true)] {
        let heartbeat = Command::RoleHeartbeat(RoleHeartbeat {
            role: "db".into(),
            candidate: id("b"),
            name: "b".into(),
            ttl_ms: 3_000,
            eligible: true,
            sequence,
            cluster: id("second"),
            uptime_ms,
            ..RoleHeartbeat::default()
        });

        let Ok(Reply::Role(status)) = restored.apply_at(election.now_ms + uptime_ms, &heartbeat) else {
            panic!("rejected");
        };
        assert_eq!((status.holds, status.token > lost.token), (holds, holds));
    }
}

#[test]
fn a_grant_from_a_backup_is_not_renewed() {
    let mut election = Election::with_candidates(&["a"]);
    let restored = |beat: &mut RoleHeartbeat| (beat.cluster, beat.uptime_ms) = (id("second"), 0);
    assert!(election.beat_with("a", restored).revoked);
}

#[test]
fn invalid_requests_and_requests_over_the_limits_are_rejected() {
    let mut election = Election::with_candidates(&[]);
    assert!(format_outcome(election.transfer(0, "", false)).contains("names no role"));
    let cases: [(fn(&mut RoleHeartbeat), &str); 6] = [
        (|beat| beat.role.clear(), "role is empty"),
        (
            |beat| beat.name = "x".repeat(129),
            "name is longer than 128 bytes",
        ),
        (|beat| beat.name = "a b".into(), "name may contain only"),
        (|beat| beat.ttl_ms = 999, "ttl_ms must be from 1000 to 30000"),
        (|beat| beat.ttl_ms = u64::MAX, "ttl_ms must be from 1000 to 30000"),
        (
            |beat| beat.preempt_after_ms = Some(u64::MAX),
            "preempt_after_ms must be",
        ),
    ];
    for (change, want) in cases {
        let message = format_outcome(election.try_beat("a", change));
        assert!(message.contains(want), "{message}");
    }
    election.beat("a");
    assert!(format_outcome(election.transfer(0, "", false)).contains("has no holder"));
    election.beat("a");
    assert!(format_outcome(election.transfer(0, "", false)).contains("no eligible standby"));
    assert!(format_outcome(election.transfer(0, "b", false)).contains("to names no eligible standby"));
    for number in 1..ROLE_CANDIDATES_MAX {
        election.beat(&format!("b{number}"));
    }
    assert!(format_outcome(election.try_beat("c", |_| ())).contains("candidates has more than 16"));
    for number in 1..ELECTED_ROLES_MAX {
        election.beat_with("a", |beat| beat.role = format!("r{number}"));
    }
    let one_more = election.try_beat("a", |beat| beat.role = "more".into());
    assert!(format_outcome(one_more).contains("roles has more than 256"));
    assert!(election.beat("a").holds);
}

#[test]
fn tokens_follow_the_wall_clock_instead_of_log_time_and_never_go_back() {
    let cases = [
        (feature::ROLES, 5_000, 9_000),
        (feature::WALL_CLOCK_TOKENS, 5_000, 5_000),
        (feature::WALL_CLOCK_TOKENS, 5, 1_001),
    ];
    for (level, wall_ms, want) in cases {
        let mut election = Election::with_candidates(&["a"]);
        election.state.raise_feature_level(level);
        election.now_ms = 9_000;
        let status = election.beat_with("a", |beat| (beat.released, beat.wall_ms) = (1_000, wall_ms));
        assert_eq!(status.token, want);
    }
}

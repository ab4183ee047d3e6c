//! Tests of the reconciler's choice of its next step: updating pods and changing members.

use super::*;

/// Builds the members `q-0`, `q-1`, ... from one letter each: L = leader, V = voter, D = disconnected voter,
/// C = caught-up learner, B = learner that is behind, U = unstarted learner.
fn members(letters: &str) -> Vec<Member> {
    let member = |(ordinal, letter): (usize, char)| Member {
        name: format!("q-{ordinal}"),
        voter: "LVD".contains(letter),
        leader: letter == 'L',
        connected: !"DU".contains(letter),
        caught_up: "LVC".contains(letter),
        started: letter != 'U',
        ..Member::default()
    };
    letters.chars().enumerate().map(member).collect()
}

/// Builds a StatefulSet from one letter per pod: R = ready, U = unready, C = crashing, S = stopped, T =
/// terminating. A lower-case letter means that the pod has an outdated template.
fn set(replicas: usize, letters: &str) -> StatefulSet {
    let mut set = StatefulSet::healthy(letters.len());
    for (pod, letter) in set.pods.iter_mut().zip(letters.chars()) {
        let state = letter.to_ascii_uppercase();
        pod.is_outdated = letter != state;
        pod.is_ready = state == 'R';
        pod.is_running = state != 'S';
        pod.has_restarted = state == 'C';
        pod.is_terminating = state == 'T';
    }
    set.replicas = replicas;
    set.available = set.pods.iter().filter(|pod| pod.is_ready).count();
    set
}

/// Formats the planned step. A membership change is `+[promoted] -[removed]`. No members means no leader.
fn step_text(set: &StatefulSet, members: &[Member]) -> String {
    let names =
        |members: &[Member]| Vec::from_iter(members.iter().map(|member| member.name.clone())).join(" ");
    let members = Some(members).filter(|members| !members.is_empty());
    match next_step(set, members.ok_or_else(|| "no leader".to_owned())) {
        Step::Done => "done".to_owned(),
        Step::Wait(_) => "wait".to_owned(),
        Step::Delete(pod) => format!("delete {}", pod.name),
        Step::Evict(pod) => format!("evict {}", pod.name),
        Step::AllowJoin(names) => format!("allow {}", names.join(" ")),
        Step::ChangeMembers { promote, remove } => format!("+[{}] -[{}]", names(&promote), names(&remove)),
    }
}

#[test]
fn an_update_replaces_a_pod_only_if_the_quorum_does_not_depend_on_it() {
    let cases = [
        ("up to date", "RRR", "LVV", "done"),
        ("the highest ordinal goes first", "rrr", "LVV", "evict q-2"),
        ("the leader is skipped", "rrr", "VVL", "evict q-1"),
        ("the leader goes last", "RRr", "VVL", "evict q-2"),
        ("a lower pod is terminating", "trr", "DLV", "wait"),
        ("a pod is missing", "rr", "LVD", "wait"),
        ("a pod is cut off and still ready", "rrr", "DLV", "wait"),
        ("the last replacement is not ready", "rrU", "LVV", "wait"),
        ("a stopped pod goes first", "srr", "DLV", "delete q-0"),
        ("stopped pods and no leader", "ssu", "", "delete q-0"),
        ("the updated pod crashes", "srC", "", "wait"),
        ("the updated pod does not start", "srS", "", "wait"),
        (
            "an unready pod beside a ready majority",
            "urr",
            "VLV",
            "delete q-0",
        ),
        ("an unready pod that the quorum needs", "urt", "VLD", "wait"),
        ("unready pods without a leader", "uuu", "", "wait"),
        ("a bad update is rolled back", "RRs", "LVD", "delete q-2"),
    ];
    for (case, pods, voters, want) in cases {
        assert_eq!(step_text(&set(3, pods), &members(voters)), want, "{case}");
    }
}

#[test]
fn an_update_waits_for_min_ready_seconds() {
    let mut set = set(3, "rrR");
    set.available = 2;
    assert_eq!(step_text(&set, &members("LVV")), "wait");
}

#[test]
fn members_are_added_and_removed_only_to_match_the_replica_count() {
    let cases = [
        ("scale-up", 5, "RRRUU", "LVV", "allow q-3 q-4"),
        ("a new member has not started", 5, "RRRUU", "LVVCU", "wait"),
        ("a learner is behind", 5, "RRRUU", "LVVCB", "wait"),
        ("both learners caught up", 5, "RRRUU", "LVVCC", "+[q-3 q-4] -[]"),
        ("scale-down", 3, "RRRRR", "VVVLV", "+[] -[q-3 q-4]"),
        ("scale-down while q-0 is down", 3, "URRRR", "DVVLV", "wait"),
        ("scale-up is reverted", 3, "RRR", "LVVCU", "+[] -[q-3 q-4]"),
        ("one voter, two learners", 3, "RUU", "LCC", "+[q-1 q-2] -[]"),
        ("unreachable members stay", 5, "RRRSS", "LVVDD", "wait"),
        (
            "five voters, but only three pods remain",
            3,
            "rrr",
            "LVVDD",
            "+[] -[q-3 q-4]",
        ),
        ("five voters, two ready pods", 3, "urr", "DLVDD", "wait"),
        ("removed pods are not updated", 3, "rrrrs", "LVV", "wait"),
    ];
    for (case, replicas, pods, voters, want) in cases {
        assert_eq!(step_text(&set(replicas, pods), &members(voters)), want, "{case}");
    }
}

#[test]
fn a_learner_is_not_promoted_if_its_name_is_foreign_or_duplicates_a_voter() {
    let step_with_learner = |name: &str| {
        let mut members = members("LVVC");
        members[3].name = name.to_owned();
        step_text(&set(3, "RRR"), &members)
    };
    assert_eq!(step_with_learner("other-3"), "done");
    assert_eq!(step_with_learner("q-2"), "wait");
}

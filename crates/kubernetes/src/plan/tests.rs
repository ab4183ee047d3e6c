use super::*;

/// One letter for each member `q-N`: Leader, Voter, Disconnected voter, learner that has Caught up, Behind,
/// or Unstarted.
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

/// One letter for each pod: Ready, Unready, Crashing, Stopped or Terminating. Lower case is outdated.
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

fn step(set: &StatefulSet, members: &[Member]) -> String {
    let names =
        |members: &[Member]| Vec::from_iter(members.iter().map(|member| member.name.clone())).join(" ");
    let members = Some(members).filter(|members| !members.is_empty());
    match next(set, members.ok_or_else(|| "no leader".to_owned())) {
        Step::Done => "done".to_owned(),
        Step::Wait(_) => "wait".to_owned(),
        Step::Delete(pod) => format!("delete {}", pod.name),
        Step::Evict(pod) => format!("evict {}", pod.name),
        Step::Approve(names) => format!("approve {}", names.join(" ")),
        Step::Change { promote, remove } => format!("+[{}] -[{}]", names(&promote), names(&remove)),
    }
}

#[test]
fn an_update_replaces_a_pod_only_if_the_quorum_does_not_depend_on_it() {
    let cases = [
        ("up to date", "RRR", "LVV", "done"),
        ("highest first", "rrr", "LVV", "evict q-2"),
        ("not the leader", "rrr", "VVL", "evict q-1"),
        ("the leader last", "RRr", "VVL", "evict q-2"),
        ("a lower pod is terminating", "trr", "DLV", "wait"),
        ("a pod is missing", "rr", "LVD", "wait"),
        ("a pod is cut off and still ready", "rrr", "DLV", "wait"),
        ("the last replacement is not ready", "rrU", "LVV", "wait"),
        ("a stopped pod goes first", "srr", "DLV", "delete q-0"),
        ("also without a leader", "ssu", "", "delete q-0"),
        ("but not for a template that crashes", "srC", "", "wait"),
        ("or does not start", "srS", "", "wait"),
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
        assert_eq!(step(&set(3, pods), &members(voters)), want, "{case}");
    }
}

#[test]
fn an_update_waits_for_min_ready_seconds() {
    let mut set = set(3, "rrR");
    set.available = 2;
    assert_eq!(step(&set, &members("LVV")), "wait");
}

#[test]
fn the_members_follow_the_size_and_nothing_else() {
    let cases = [
        ("growing", 5, "RRRUU", "LVV", "approve q-3 q-4"),
        ("approved", 5, "RRRUU", "LVVCU", "wait"),
        ("one is behind", 5, "RRRUU", "LVVCB", "wait"),
        ("both at once", 5, "RRRUU", "LVVCC", "+[q-3 q-4] -[]"),
        ("shrinking", 3, "RRRRR", "VVVLV", "+[] -[q-3 q-4]"),
        ("not while one that stays is down", 3, "URRRR", "DVVLV", "wait"),
        ("growth is abandoned", 3, "RRR", "LVVCU", "+[] -[q-3 q-4]"),
        ("after a recovery", 3, "RUU", "LCC", "+[q-1 q-2] -[]"),
        ("unreachable members stay", 5, "RRRSS", "LVVDD", "wait"),
        (
            "five vote, and an update left three pods",
            3,
            "rrr",
            "LVVDD",
            "+[] -[q-3 q-4]",
        ),
        ("with one of those unready", 3, "urr", "DLVDD", "wait"),
        ("removed pods are not updated", 3, "rrrrs", "LVV", "wait"),
    ];
    for (case, replicas, pods, voters, want) in cases {
        assert_eq!(step(&set(replicas, pods), &members(voters)), want, "{case}");
    }
}

#[test]
fn members_of_other_names_and_replacements_are_left_to_the_leader() {
    let with = |name: &str| {
        let mut members = members("LVVC");
        members[3].name = name.to_owned();
        step(&set(3, "RRR"), &members)
    };
    assert_eq!(with("other-3"), "done");
    assert_eq!(with("q-2"), "wait");
}

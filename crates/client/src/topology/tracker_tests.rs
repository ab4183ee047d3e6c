//! Tests `LeaderTracker`. A leader is suspect, and not used, once it disconnects or denies that it leads.

use super::*;

/// A report: the reporting node, its term, and the leader's node and term according to it.
fn report_of(node: u64, term: u64, leader: Option<(u64, u64)>) -> ReplicaReport {
    ReplicaReport {
        cluster: Some(ClusterId(1)),
        node: NodeId(node),
        term: Term(term),
        leader: leader.map(|(node, term)| leader_at(node, term)),
        members: (1..=3)
            .map(|node| member(node, &advertised_address(node)))
            .collect(),
    }
}

fn leader_at(node: u64, term: u64) -> Leader {
    Leader {
        node: NodeId(node),
        address: advertised_address(node),
        term: Term(term),
    }
}

fn advertised_address(node: u64) -> String {
    format!("n{node}:1")
}

fn member(node: u64, address: &str) -> v1::MemberInfo {
    v1::MemberInfo {
        node_id: node,
        client_address: address.to_owned(),
        ..Default::default()
    }
}

#[derive(Clone)]
enum Event {
    /// A report received at the replica's advertised address.
    Report(ReplicaReport),
    Lost(u64), // The connection to this node broke.
    /// A redirect that names the leader's node and term.
    Hint(u64, u64),
}

/// A replica's own report that it leads in `term`.
fn leading(node: u64, term: u64) -> Event {
    following(node, node, term)
}

/// A replica's report that `leader` leads in `term`.
fn following(node: u64, leader: u64, term: u64) -> Event {
    Event::Report(report_of(node, term, Some((leader, term))))
}

fn tracker_after(steps: &[Event]) -> LeaderTracker {
    let mut tracker = LeaderTracker::new([1, 2, 3].map(advertised_address));
    tracker.end_seed_wait();
    for step in steps {
        match step.clone() {
            Event::Report(report) => drop(tracker.on_report(&advertised_address(report.node.0), report)),
            Event::Lost(node) => tracker.on_connection_lost(&advertised_address(node), "reset".to_owned()),
            Event::Hint(node, term) => tracker.on_leader_hint(leader_at(node, term)),
        }
    }
    tracker
}

#[test]
fn the_cached_leader_follows_reports_losses_and_redirects() {
    use Event::{Hint, Lost, Report};
    // The expected leader's node and term, and the version, which counts how often a leader was accepted.
    type Case = (&'static str, Vec<Event>, Option<(u64, u64)>, u64);
    let cases: Vec<Case> = vec![
        ("no reports", vec![], None, 0),
        ("no leader", vec![Report(report_of(1, 5, None))], None, 0),
        ("one report is enough", vec![following(2, 1, 5)], Some((1, 5)), 1),
        (
            "a repeated report does not raise the version",
            vec![leading(1, 5), following(2, 1, 5)],
            Some((1, 5)),
            1,
        ),
        (
            "the higher term wins when it is reported first",
            vec![leading(2, 6), leading(1, 5)],
            Some((2, 6)),
            1,
        ),
        (
            "the higher term wins when it is reported last",
            vec![leading(1, 5), leading(2, 6)],
            Some((2, 6)),
            2,
        ),
        (
            "of two leaders in the same term, the larger node id wins",
            vec![leading(3, 5), leading(1, 5)],
            Some((3, 5)),
            1,
        ),
        (
            "a replica that has lost sight of the leader changes nothing",
            vec![leading(1, 5), Report(report_of(3, 9, None))],
            Some((1, 5)),
            1,
        ),
        (
            "a broken connection makes the leader suspect",
            vec![leading(1, 5), Lost(1)],
            None,
            1,
        ),
        (
            "reports of other replicas do not clear the suspicion",
            vec![leading(1, 5), Lost(1), following(2, 1, 5), Hint(1, 5)],
            None,
            1,
        ),
        (
            "an older leader does not clear the suspicion",
            vec![leading(1, 5), Lost(1), Report(report_of(2, 5, Some((2, 4))))],
            None,
            1,
        ),
        (
            "the leader's own report clears the suspicion",
            vec![leading(1, 5), Lost(1), leading(1, 5)],
            Some((1, 5)),
            2,
        ),
        (
            "a higher term clears the suspicion",
            vec![leading(1, 5), Lost(1), leading(3, 6)],
            Some((3, 6)),
            2,
        ),
        (
            "the loss of another replica causes no suspicion",
            vec![leading(1, 5), following(2, 1, 5), Lost(2)],
            Some((1, 5)),
            1,
        ),
        (
            "the leader reports that it no longer leads",
            vec![leading(1, 5), Report(report_of(1, 6, None))],
            None,
            1,
        ),
        (
            "a report that the leader sent in an earlier term causes no suspicion",
            vec![following(2, 1, 6), Report(report_of(1, 5, None))],
            Some((1, 6)),
            1,
        ),
        ("a redirect is accepted", vec![Hint(2, 6)], Some((2, 6)), 1),
        (
            "a redirect to an older leader is ignored",
            vec![leading(1, 5), Hint(2, 4)],
            Some((1, 5)),
            1,
        ),
    ];
    for (name, steps, want, leader_version) in cases {
        let tracker = tracker_after(&steps);
        let leader = tracker.leader().map(|leader| (leader.node.0, leader.term.0));
        assert_eq!(
            (leader, tracker.leader_version()),
            (want, leader_version),
            "{name}"
        );
    }
}

#[test]
fn redialling_is_urgent_when_the_leader_has_no_connection() {
    use Event::{Hint, Lost, Report};
    // The number is how often the tracker should ask for an immediate redial.
    let cases: Vec<(&str, Vec<Event>, u64)> = vec![
        ("a leader that responds", vec![leading(1, 5)], 0),
        (
            "a leader reported by another replica",
            vec![following(2, 1, 5)],
            1,
        ),
        (
            "a reported leader is lost before it responded",
            vec![following(2, 1, 5), Lost(1)],
            1,
        ),
        ("the leader is lost", vec![leading(1, 5), Lost(1), Lost(1)], 1),
        (
            "follower lost",
            vec![leading(1, 5), following(2, 1, 5), Lost(2)],
            0,
        ),
        (
            "the last replica is lost",
            vec![Report(report_of(2, 5, None)), Lost(2)],
            1,
        ),
        (
            "a new leader that already responds",
            vec![Report(report_of(2, 5, None)), Hint(2, 6)],
            0,
        ),
    ];
    for (name, steps, want) in cases {
        assert_eq!(tracker_after(&steps).urgent_redials(), want, "{name}");
    }
}

#[test]
fn only_the_chosen_cluster_is_accepted() {
    let mut tracker = tracker_after(&[leading(1, 5)]);
    let mut foreign = report_of(2, 9, Some((2, 9)));
    foreign.cluster = Some(ClusterId(2));
    assert!(!tracker.on_report("n2:1", foreign));
    assert_eq!(tracker.leader().map(|l| l.node), Some(NodeId(1)));
    assert_eq!(
        tracker.responder_at("n2:1"),
        None,
        "the foreign replica gets no requests"
    );
    assert!(
        tracker
            .describe()
            .contains("belongs to cluster 00000000000000000000000000000002"),
        "{}",
        tracker.describe()
    );

    let mut forming = report_of(3, 0, None);
    forming.cluster = None;
    assert!(!tracker.on_report("n3:1", forming));
    assert!(tracker.describe().contains("n3:1: has not joined a cluster yet"));
}

#[test]
fn members_come_from_the_leader_and_the_latest_term() {
    let with_member = |mut report: ReplicaReport, address: &str| {
        report.members = vec![member(7, address)];
        report
    };
    let mut tracker = tracker_after(&[]);
    let known = |tracker: &LeaderTracker| tracker.members().first().map(|m| m.client_address.clone());
    tracker.on_report("n2:1", with_member(report_of(2, 5, Some((1, 5))), "follower:1"));
    assert_eq!(known(&tracker).as_deref(), Some("follower:1"));
    tracker.on_report("n1:1", with_member(report_of(1, 5, Some((1, 5))), "leader:1"));
    assert_eq!(known(&tracker).as_deref(), Some("leader:1"));
    tracker.on_report("n2:1", with_member(report_of(2, 5, Some((1, 5))), "late:1"));
    assert_eq!(
        known(&tracker).as_deref(),
        Some("leader:1"),
        "a follower may lag behind"
    );
    tracker.on_report("n2:1", with_member(report_of(2, 6, None), "later:1"));
    assert_eq!(known(&tracker).as_deref(), Some("later:1"));
    let mut empty = report_of(2, 7, None);
    empty.members.clear();
    tracker.on_report("n2:1", empty);
    assert_eq!(
        known(&tracker).as_deref(),
        Some("later:1"),
        "an empty list is ignored"
    );
}

/// A tracker whose seeds may differ from the advertised addresses.
fn with_seeds(seeds: &[&str]) -> LeaderTracker {
    let mut tracker = LeaderTracker::new(seeds.iter().map(|seed| (*seed).to_owned()));
    tracker.end_seed_wait();
    tracker
}

fn dialled(tracker: &LeaderTracker) -> Vec<String> {
    tracker.addresses_to_dial().into_iter().collect()
}

#[test]
fn a_seed_is_dialled_until_its_replica_responds_at_its_advertised_address() {
    let mut tracker = with_seeds(&["seed:9"]);
    assert_eq!(dialled(&tracker), ["seed:9"]);
    tracker.on_report("seed:9", report_of(1, 5, Some((1, 5))));
    assert_eq!(dialled(&tracker), ["n1:1", "n2:1", "n3:1", "seed:9"]);
    assert_eq!(tracker.address_of(NodeId(1)), Some("seed:9"));

    tracker.on_report("n2:1", report_of(2, 5, Some((1, 5))));
    assert!(
        dialled(&tracker).contains(&"seed:9".to_owned()),
        "node 1 is reached only through the seed"
    );
    tracker.on_report("n1:1", report_of(1, 5, Some((1, 5))));
    assert_eq!(tracker.address_of(NodeId(1)), Some("n1:1"));
    assert_eq!(dialled(&tracker), ["n1:1", "n2:1", "n3:1"]);
    tracker.on_address_removed("seed:9");
    assert_eq!(
        tracker.leader().map(|l| l.node),
        Some(NodeId(1)),
        "node 1 responds at its advertised address"
    );
    assert_eq!(
        dialled(&tracker),
        ["n1:1", "n2:1", "n3:1"],
        "the seed is not dialled, as its replica responds at another address"
    );

    tracker.on_connection_lost("n1:1", "reset".to_owned());
    assert_eq!(dialled(&tracker), ["n1:1", "n2:1", "n3:1"]);
    tracker.on_connection_lost("n2:1", "reset".to_owned());
    assert_eq!(
        dialled(&tracker),
        ["n1:1", "n2:1", "n3:1", "seed:9"],
        "no member responds, so the seeds are dialled again"
    );
}

#[test]
fn a_dead_seed_is_dialled_while_some_member_is_missing() {
    let mut tracker = with_seeds(&["dead:9", "n1:1"]);
    tracker.on_connection_lost("dead:9", "refused".to_owned());
    tracker.on_report("n1:1", report_of(1, 5, Some((1, 5))));
    tracker.on_report("n2:1", report_of(2, 5, Some((1, 5))));
    assert_eq!(dialled(&tracker), ["dead:9", "n1:1", "n2:1", "n3:1"]);
    tracker.on_report("n3:1", report_of(3, 5, Some((1, 5))));
    assert_eq!(dialled(&tracker), ["n1:1", "n2:1", "n3:1"]);
}

#[test]
fn replicas_that_are_reached_only_through_seeds_stay_reachable() {
    let mut tracker = with_seeds(&["gate:1", "gate:2"]);
    tracker.on_report("gate:1", report_of(1, 5, Some((2, 5))));
    tracker.on_report("gate:2", report_of(2, 5, Some((2, 5))));
    for node in 1..=3 {
        tracker.on_connection_lost(&advertised_address(node), "no route".to_owned());
    }
    assert_eq!(tracker.address_of(NodeId(2)), Some("gate:2"));
    assert_eq!(tracker.leader().map(|l| l.node), Some(NodeId(2)));
    assert_eq!(tracker.responding_nodes().len(), 2);
    tracker.on_connection_lost("gate:2", "reset".to_owned());
    assert_eq!(tracker.leader(), None);
}

#[test]
fn the_description_gives_the_state_of_each_address() {
    let mut tracker = with_seeds(&["n1:1", "n2:1", "n9:1"]);
    tracker.on_report("n1:1", report_of(1, 5, None));
    tracker.on_connection_lost("n2:1", "connection refused".to_owned());
    assert_eq!(
        tracker.describe(),
        "n1:1 responds as node 1; n2:1: connection refused; n9:1 has not responded yet"
    );
}

#[test]
fn seeds_choose_a_cluster_as_in_the_other_clients() {
    let lines = include_str!("../../tests/seed_votes.txt").lines();
    let examples = Vec::from_iter(lines.filter(|line| line.contains('|')));
    assert!(!examples.is_empty());
    for example in examples {
        let cells = Vec::from_iter(example.split('|'));
        let mut vote = SeedVote::new(cells[0].chars().map(String::from));
        for event in cells[1].split(' ') {
            match event.split_once('=') {
                Some((seed, id)) => {
                    _ = vote.record(seed, (id != "0").then(|| ClusterId(id.parse().unwrap())))
                }
                None => vote.end_wait(),
            }
        }
        let got = match (vote.chosen(), vote.overruled_by()) {
            (None, _) => "none".to_owned(),
            (Some(cluster), None) => cluster.0.to_string(),
            (Some(_), Some(_)) => "overruled".to_owned(),
        };
        assert_eq!(got, cells[2], "{example}");
    }
}

#[test]
fn a_cluster_that_one_seed_has_chosen_is_left_when_the_others_return() {
    let mut tracker = with_seeds(&["x:1", "n2:1", "n3:1"]);
    let foreign = ReplicaReport {
        cluster: Some(ClusterId(2)),
        members: vec![member(1, "x:1")],
        ..report_of(1, 5, None)
    };
    assert!(tracker.on_report("x:1", foreign.clone()));
    assert_eq!(dialled(&tracker), ["n2:1", "n3:1", "x:1"]);
    for node in [2, 3] {
        assert!(!tracker.on_report(&advertised_address(node), report_of(node, 5, None)));
    }
    assert!(!tracker.on_report("x:1", foreign));
    assert!(tracker.responding_nodes().is_empty());
    assert!(tracker.describe().contains("most seeds lead to"));
}

//! Tests of the decisions about membership changes.

use super::*;

const ME: u64 = 1;

fn name(name: &str) -> MemberName {
    MemberName::new(name).expect("a good name")
}

fn applicant(replica: &str, incarnation: u128) -> JoiningReplica {
    JoiningReplica::new(Member {
        node: NodeId(0),
        name: name(replica),
        incarnation: Incarnation(incarnation),
        peer_address: format!("{replica}:2380"),
        liveness_address: format!("{replica}:2382"),
        client_address: format!("{replica}:2379"),
    })
}

fn nodes(nodes: &[u64]) -> BTreeSet<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Node 1 is named `a` and has data directory id 1, and so on. All followers are connected and caught up.
fn view(voters: &[u64], learners: &[u64]) -> ClusterView {
    let all: Vec<u64> = voters.iter().chain(learners).copied().collect();
    let member = |node: &u64| {
        let replica = char::from(b'a' + u8::try_from(*node).expect("a small id") - 1).to_string();
        (
            NodeId(*node),
            applicant(&replica, u128::from(*node)).member(NodeId(*node)),
        )
    };
    let others = || all.iter().copied().filter(|node| *node != ME).map(NodeId);
    ClusterView {
        me: NodeId(ME),
        voters: nodes(voters),
        members: all.iter().map(member).collect(),
        last_log_index: 5_000,
        matched: others().map(|node| (node, 5_000)).collect(),
        connected: others().collect(),
        fitness: others().map(|node| (node, Fitness::FIT)).collect(),
    }
}

fn disconnected(mut view: ClusterView, gone: &[u64]) -> ClusterView {
    view.connected.retain(|node| !gone.contains(&node.0));
    view
}

fn lagging(mut view: ClusterView, node: u64, matched: u64) -> ClusterView {
    view.matched.insert(NodeId(node), matched);
    view
}

fn unfit(mut view: ClusterView, nodes: &[u64]) -> ClusterView {
    view.fitness
        .extend(nodes.iter().map(|node| (NodeId(*node), Fitness::default())));
    view
}

fn unmatched(mut view: ClusterView, node: u64) -> ClusterView {
    view.matched.remove(&NodeId(node));
    view
}

/// Adds the learner `node`, with the name of member `old` and another directory.
fn rejoined(mut view: ClusterView, node: u64, old: u64) -> ClusterView {
    let name = view.members[&NodeId(old)].name.clone();
    let learner = applicant(name.as_str(), u128::from(node)).member(NodeId(node));
    view.members.insert(NodeId(node), learner);
    view.matched.insert(NodeId(node), 5_000);
    view.connected.insert(NodeId(node));
    view
}

fn request(promote: &[u64], remove: &[u64], force: bool) -> MemberChange {
    MemberChange {
        promote: nodes(promote),
        remove: nodes(remove),
        force,
        relocate: None,
    }
}

/// Formats a result. A change is shown as "NEW VOTERS | REMOVED LEARNERS".
fn outcome(result: Result<ChangeStep, MemberError>) -> String {
    let list = |nodes: &BTreeSet<NodeId>| {
        let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        ids.join(" ")
    };
    match result {
        Ok(ChangeStep::Nothing) => "nothing".to_owned(),
        Ok(ChangeStep::TransferLeadership { to }) => format!("transfer to {to}"),
        Ok(ChangeStep::Change {
            voters,
            remove_learners,
        }) => format!("{} | {}", list(&voters), list(&remove_learners)),
        Err(error) => format!("no: {error}"),
    }
}

#[test]
fn changes_are_planned_or_rejected() {
    let three = || view(&[1, 2, 3], &[4, 5]);
    let five = || view(&[1, 2, 3, 4, 5], &[]);
    let cases: Vec<(&str, ClusterView, MemberChange, &str)> = vec![
        ("an empty change", three(), request(&[], &[], false), "nothing"),
        (
            "the change is already in effect",
            three(),
            request(&[2], &[9], false),
            "nothing",
        ),
        (
            "promoting two learners",
            three(),
            request(&[4, 5], &[], false),
            "1 2 3 4 5 | ",
        ),
        (
            "promoting one learner leaves an even number",
            three(),
            request(&[4], &[], false),
            "no: the change would leave 4 voters",
        ),
        (
            "forced promotion",
            three(),
            request(&[4], &[], true),
            "1 2 3 4 | ",
        ),
        ("a replacement", three(), request(&[4], &[3], false), "1 2 4 | "),
        (
            "an unknown id",
            three(),
            request(&[9], &[], false),
            "no: no member has the node id 9",
        ),
        (
            "both promoted and removed",
            three(),
            request(&[4], &[4], false),
            "no: no member has the node id 4",
        ),
        (
            "the learner lags too far",
            lagging(three(), 4, 3_999),
            request(&[4, 5], &[], false),
            "no: node 4 cannot vote yet: it is 1001 entries behind",
        ),
        (
            "the learner's lag is at the limit",
            lagging(three(), 4, 4_000),
            request(&[4, 5], &[], false),
            "1 2 3 4 5 | ",
        ),
        (
            "the learner has received nothing",
            unmatched(three(), 5),
            request(&[4, 5], &[], false),
            "no: node 5 cannot vote yet: it has not received anything",
        ),
        (
            "the learner is not connected",
            disconnected(three(), &[5]),
            request(&[4, 5], &[], false),
            "no: node 5 cannot vote yet: it is not connected",
        ),
        ("five to three", five(), request(&[], &[4, 5], false), "1 2 3 | "),
        (
            "removing one of five voters",
            five(),
            request(&[], &[5], false),
            "no: the change would leave 4 voters",
        ),
        (
            "a learner leaves",
            three(),
            request(&[], &[5], false),
            "1 2 3 | 5",
        ),
        (
            "an unknown id to remove is ignored",
            five(),
            request(&[], &[4, 5, 9], false),
            "1 2 3 | ",
        ),
        (
            "the leader leaves",
            five(),
            request(&[], &[1, 5], false),
            "transfer to 4",
        ),
        (
            "the most advanced voter takes over",
            lagging(five(), 4, 4_999),
            request(&[], &[1, 5], false),
            "transfer to 3",
        ),
        (
            "a fit voter takes over, although others have more of the log",
            unfit(lagging(five(), 2, 4_999), &[3, 4]),
            request(&[], &[1, 5], false),
            "transfer to 2",
        ),
        (
            "the leader leaves although no voter is fit",
            unfit(five(), &[2, 3, 4]),
            request(&[], &[1, 5], false),
            "transfer to 4",
        ),
        (
            "a reachable voter takes over",
            disconnected(five(), &[4]),
            request(&[], &[1, 5], false),
            "transfer to 3",
        ),
        (
            "a voter takes over rather than a learner",
            three(),
            request(&[4], &[1], false),
            "transfer to 3",
        ),
        (
            "the only voter is replaced",
            view(&[1], &[4]),
            request(&[4], &[1], false),
            "transfer to 4",
        ),
        (
            "all voters are replaced",
            view(&[1, 2, 3], &[4]),
            request(&[4], &[1, 2, 3], false),
            "transfer to 4",
        ),
        (
            "removing the last voter",
            view(&[1], &[]),
            request(&[], &[1], true),
            "no: the last voter",
        ),
        (
            "removing the unreachable voters",
            disconnected(five(), &[4, 5]),
            request(&[], &[4, 5], false),
            "1 2 3 | ",
        ),
        (
            "removing the reachable voters",
            disconnected(five(), &[4, 5]),
            request(&[], &[2, 3], false),
            "no: only 1 of the 3 future voters can be reached, and a quorum needs 2",
        ),
        (
            "no majority of the current voters",
            disconnected(five(), &[3, 4, 5]),
            request(&[], &[4, 5], false),
            "no: only 2 of the 5 present voters can be reached, and a quorum needs 3",
        ),
        (
            "force does not endanger the quorum",
            disconnected(view(&[1, 2, 3], &[]), &[3]),
            request(&[], &[2], true),
            "no: only 1 of the 2 future voters",
        ),
        (
            "too many voters",
            view(&[1, 2, 3, 4, 5, 6, 7], &[8, 9]),
            request(&[8, 9], &[], false),
            "no: the change would leave 9 voters; the limit is 7",
        ),
    ];
    for (case, view, request, want) in cases {
        let got = outcome(change(&view, &request));
        assert!(
            got.starts_with(want) && (want.starts_with("no:") || got == want),
            "{case}: {got}"
        );
    }
}

#[test]
fn applicants_are_admitted_unless_their_name_is_running() {
    let three = || view(&[1, 2, 3], &[]);
    let wiped_twice = || disconnected(rejoined(disconnected(three(), &[3]), 6, 3), &[3, 6]);
    // The argument lists the stale learners to remove first.
    let add_learner = |stale_learners| Ok(Admission::AddLearner { stale_learners });
    let cases = [
        ("a new name", three(), applicant("d", 9), add_learner(nodes(&[]))),
        (
            "a member repeats its request",
            three(),
            applicant("c", 3),
            Ok(Admission::AlreadyMember(NodeId(3))),
        ),
        (
            "a voter returns with an empty directory",
            disconnected(three(), &[3]),
            applicant("c", 9),
            add_learner(nodes(&[])),
        ),
        (
            "c loses its directory again, as learner 6",
            wiped_twice(),
            applicant("c", 9),
            add_learner(nodes(&[6])),
        ),
        (
            "the name of a running follower",
            three(),
            applicant("c", 9),
            Err(MemberError::RunsAlready {
                name: name("c"),
                node: NodeId(3),
            }),
        ),
        (
            "the name of the leader",
            three(),
            applicant("a", 9),
            Err(MemberError::RunsAlready {
                name: name("a"),
                node: NodeId(1),
            }),
        ),
    ];
    for (case, view, applicant, want) in cases {
        assert_eq!(admit(&view, &applicant), want, "{case}");
    }
}

#[test]
fn node_ids_are_never_reused() {
    // Each case has the id counter's value, and the new node id or how far the counter must still advance.
    let cases = [
        (
            "the counter is above all node ids",
            view(&[1, 2, 3], &[]),
            40,
            Ok(NodeId(40)),
        ),
        (
            "an id that an initial member may have had",
            view(&[1, 2], &[]),
            3,
            Err(3),
        ),
        ("the lowest usable id", view(&[1, 2], &[]), 6, Ok(NodeId(6))),
        ("below a member's id", view(&[1, 2, 9], &[]), 7, Err(3)),
    ];
    for (case, view, last, want) in cases {
        assert_eq!(unused_node_id(&view, last), want, "{case}");
    }
}

#[test]
fn a_caught_up_learner_replaces_the_voter_whose_directory_is_gone() {
    let three = || view(&[1, 2, 3], &[]);
    let rejoined_3 = || rejoined(disconnected(three(), &[3]), 6, 3);
    let replaced = |new, old| Some(request(&[new], &[old], true));
    let cases = [
        ("no learner", three(), None),
        ("a learner of another name", view(&[1, 2, 3], &[4]), None),
        ("caught up", rejoined_3(), replaced(6, 3)),
        ("the learner lags", lagging(rejoined_3(), 6, 10), None),
        ("the old voter still runs", rejoined(three(), 6, 3), None),
        ("no majority", disconnected(rejoined_3(), &[2, 3]), None),
        (
            "four voters",
            rejoined(disconnected(view(&[1, 2, 3, 4], &[]), &[3]), 6, 3),
            replaced(6, 3),
        ),
        (
            "two voters, so no majority",
            rejoined(disconnected(view(&[1, 3], &[]), &[3]), 6, 3),
            None,
        ),
    ];
    for (case, view, want) in cases {
        assert_eq!(voter_replacement(&view), want, "{case}");
    }
}

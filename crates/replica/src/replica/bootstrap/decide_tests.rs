//! Tests of a starting replica's decision to wait, to form a cluster or to join one. An incarnation is the id
//! of a data directory.

use super::*;

const OWN_DIR: Incarnation = Incarnation(0xa);

fn name(name: &str) -> MemberName {
    MemberName::new(name).expect("a good name")
}

fn listed(replicas: &[&str]) -> Vec<MemberConfig> {
    let config = |replica: &&str| MemberConfig {
        name: name(replica),
        peer_address: format!("{replica}:1"),
        liveness_address: format!("{replica}:2"),
        client_address: format!("{replica}:3"),
    };
    replicas.iter().map(config).collect()
}

fn empty_peer(incarnation: u128) -> PeerIdentity {
    let listed = ["a", "b", "c"].map(str::to_owned).to_vec();
    PeerIdentity {
        incarnation: Incarnation(incarnation),
        cluster: None,
        members: Vec::new(),
        listed,
        members_index: 0,
        members_committed: false,
        client_address: String::new(),
        seen_clusters: Vec::new(),
        boot: None,
        records: Vec::new(),
        is_intact_leader: false,
        unstarted: Vec::new(),
    }
}

/// A member of cluster 7 whose membership has `a` with this incarnation, or is empty.
fn member_of_7(a: Option<Incarnation>) -> PeerIdentity {
    let members = a
        .into_iter()
        .map(|incarnation| member(NodeId(1), &listed(&["a"])[0], incarnation));
    PeerIdentity {
        cluster: Some(ClusterId(7)),
        members: members.collect(),
        ..empty_peer(0xb)
    }
}

fn committed(response: PeerIdentity) -> PeerIdentity {
    PeerIdentity {
        members_committed: true,
        ..response
    }
}

fn decide_for_a(responses: &[(&str, PeerIdentity)], missing: &[&str]) -> Decision {
    decide_with(None, responses, missing)
}

fn decide_with(
    directory: Option<&quorate_store::Identity>,
    responses: &[(&str, PeerIdentity)],
    missing: &[&str],
) -> Decision {
    let responses = responses
        .iter()
        .map(|(peer, response)| (name(peer), response.clone()))
        .collect();
    let missing: Vec<String> = missing.iter().map(|missing| (*missing).to_owned()).collect();
    let me = ThisReplica {
        name: &name("a"),
        incarnation: OWN_DIR,
        join_only: false,
        directory,
    };
    decide(&me, &listed(&["a", "b", "c"]), &responses, &missing)
}

#[test]
fn a_client_address_that_the_list_lacks_comes_from_the_peer() {
    let mut list = listed(&["a", "b", "c"]);
    list[1].client_address.clear();
    let me = ThisReplica {
        name: &name("a"),
        incarnation: OWN_DIR,
        join_only: false,
        directory: None,
    };
    let responses = [("b", 0xb), ("c", 0xc)].map(|(peer, incarnation)| {
        let mut response = empty_peer(incarnation);
        response.client_address = "reported:9".to_owned();
        (name(peer), response)
    });
    let Decision::Start(plan) = decide(&me, &list, &responses.into(), &[]) else {
        panic!("no cluster was formed");
    };
    let members = plan.founders.expect("the first members").into_values();
    let addresses: Vec<_> = members.map(|member| member.client_address).collect();
    assert_eq!(addresses, ["a:3", "reported:9", "c:3"]);
}

/// The cluster that `a`, `b` and `c` with these directories form.
fn abc_cluster_id() -> ClusterId {
    match decide_for_a(&[("b", empty_peer(0xb)), ("c", empty_peer(0xc))], &[]) {
        Decision::Start(plan) => plan.identity.cluster,
        other => panic!("no cluster was formed: {other:?}"),
    }
}

#[test]
fn an_identity_without_a_log_forms_the_same_cluster_again() {
    let own = |cluster| StoredIdentity {
        cluster,
        node: NodeId(1),
        incarnation: OWN_DIR,
        name: name("a"),
    };
    let logless_peer = |incarnation| PeerIdentity {
        cluster: Some(abc_cluster_id()),
        ..empty_peer(incarnation)
    };
    let cases: &[(&str, ClusterId, &[(&str, PeerIdentity)], &[&str], &str)] = &[
        (
            "b and c are empty",
            abc_cluster_id(),
            &[("b", empty_peer(0xb)), ("c", empty_peer(0xc))],
            &[],
            "writes the first entry",
        ),
        (
            "all stopped before their first log entry",
            abc_cluster_id(),
            &[("b", logless_peer(0xb)), ("c", logless_peer(0xc))],
            &[],
            "writes the first entry",
        ),
        (
            "c does not respond",
            abc_cluster_id(),
            &[("b", logless_peer(0xb))],
            &["c"],
            "waits: waiting for c",
        ),
        (
            "c has written the first entry",
            ClusterId(7),
            &[("b", member_of_7(None)), ("c", member_of_7(Some(OWN_DIR)))],
            &[],
            "writes the first entry",
        ),
        (
            "c has committed the first entry",
            ClusterId(7),
            &[
                ("b", member_of_7(None)),
                ("c", committed(member_of_7(Some(OWN_DIR)))),
            ],
            &[],
            "gets the log from the leader",
        ),
        (
            "b knows a with another data directory",
            ClusterId(7),
            &[("b", member_of_7(Some(Incarnation(9))))],
            &["c"],
            "gets the log from the leader",
        ),
        (
            "b belongs to another cluster",
            abc_cluster_id(),
            &[("b", member_of_7(None))],
            &["c"],
            "gets the log from the leader",
        ),
        (
            "c was wiped",
            ClusterId(7),
            &[("b", member_of_7(None)), ("c", empty_peer(0xc))],
            &[],
            "waits: waiting for the members of the cluster that b belongs to",
        ),
    ];
    for (case, cluster, responses, missing, want) in cases {
        let got = match decide_with(Some(&own(*cluster)), responses, missing) {
            Decision::Wait(why) => format!("waits: {why}"),
            Decision::Join(cluster) => format!("joins: {cluster}"),
            Decision::Start(plan) => {
                assert_eq!(plan.identity, own(*cluster), "{case}");
                if plan.founders.is_some() {
                    "writes the first entry"
                } else {
                    "gets the log from the leader"
                }
                .to_owned()
            }
        };
        assert!(got.starts_with(want), "{case}: {got}");
    }
}

#[test]
fn a_joining_replica_never_forms_a_cluster() {
    let me = ThisReplica {
        name: &name("a"),
        incarnation: OWN_DIR,
        join_only: true,
        directory: None,
    };
    let responses = |b: PeerIdentity| BTreeMap::from([(name("b"), b), (name("c"), empty_peer(0xc))]);
    let list = listed(&["a", "b", "c"]);
    let decision = decide(
        &me,
        &list,
        &responses(empty_peer(0xb)),
        &["d (no answer)".to_owned()],
    );
    let Decision::Wait(why) = decision else {
        panic!("it does not wait: {decision:?}")
    };
    assert_eq!(
        why,
        "waiting for a cluster to join: b (not in a cluster yet), c (not in a cluster yet), d (no answer)"
    );
    let decision = decide(&me, &list, &responses(member_of_7(Some(Incarnation(9)))), &[]);
    assert!(matches!(decision, Decision::Join(ClusterId(7))), "{decision:?}");
}

#[test]
fn an_empty_replica_waits_forms_or_joins() {
    let other_list = PeerIdentity {
        listed: vec!["a".to_owned(), "b".to_owned()],
        ..empty_peer(0xc)
    };
    let foreign = PeerIdentity {
        members: vec![member(NodeId(1), &listed(&["x"])[0], OWN_DIR)],
        ..member_of_7(None)
    };
    let admitted_at = |members_index, members_committed| PeerIdentity {
        members_index,
        members_committed,
        ..member_of_7(Some(OWN_DIR))
    };
    let in_cluster_8 = PeerIdentity {
        cluster: Some(ClusterId(8)),
        ..member_of_7(Some(OWN_DIR))
    };
    let logless_peer = PeerIdentity {
        cluster: Some(abc_cluster_id()),
        ..empty_peer(0xb)
    };
    let cases: &[(&str, &[(&str, PeerIdentity)], &[&str], &str)] = &[
        ("no responses", &[], &["b", "c"], "wait: waiting for b, c"),
        (
            "only a majority responds",
            &[("b", empty_peer(0xb))],
            &["c"],
            "wait: waiting for c",
        ),
        (
            "the replica lists differ",
            &[("b", empty_peer(0xb)), ("c", other_list)],
            &[],
            "wait: waiting for the replica lists to agree",
        ),
        (
            "all are empty",
            &[("b", empty_peer(0xb)), ("c", empty_peer(0xc))],
            &[],
            "member: node 1, writes the first entry",
        ),
        (
            "b has formed a cluster with a",
            &[("b", member_of_7(Some(OWN_DIR)))],
            &["c"],
            "member: node 1, writes the first entry",
        ),
        (
            "b has formed a cluster with a, and it has a leader",
            &[("b", committed(member_of_7(Some(OWN_DIR))))],
            &["c"],
            "member: node 1, gets the log from the leader",
        ),
        (
            "b knows a with another data directory",
            &[("b", member_of_7(Some(Incarnation(9))))],
            &["c"],
            "join: cluster 7",
        ),
        (
            "b belongs to a cluster without a",
            &[("b", foreign)],
            &["c"],
            "join: cluster 7",
        ),
        (
            "a's admission is committed",
            &[("b", admitted_at(9, true))],
            &["c"],
            "member: node 1, gets the log from the leader",
        ),
        (
            "a's admission is not committed",
            &[("b", admitted_at(9, false))],
            &["c"],
            "join: cluster 7",
        ),
        (
            "only c knows that a's admission is committed",
            &[("b", admitted_at(9, false)), ("c", admitted_at(9, true))],
            &[],
            "member: node 1, gets the log from the leader",
        ),
        (
            "b and c belong to different clusters",
            &[("b", member_of_7(Some(OWN_DIR))), ("c", in_cluster_8)],
            &[],
            "wait: waiting for the peers to belong to one cluster",
        ),
        (
            "b is starting, and c does not respond",
            &[("b", member_of_7(None))],
            &["c"],
            "wait: waiting for c",
        ),
        (
            "b is starting, and c was wiped like a",
            &[("b", member_of_7(None)), ("c", empty_peer(0xc))],
            &[],
            "wait: waiting for the members of the cluster that b belongs to",
        ),
        (
            "b stopped before its first log entry",
            &[("b", logless_peer), ("c", empty_peer(0xc))],
            &[],
            "member: node 1, writes the first entry",
        ),
    ];
    for (case, responses, missing, want) in cases {
        let got = match decide_for_a(responses, missing) {
            Decision::Wait(why) => format!("wait: {why}"),
            Decision::Join(cluster) => format!("join: cluster {}", cluster.0),
            Decision::Start(plan) => {
                let how = if plan.founders.is_some() {
                    "writes the first entry"
                } else {
                    "gets the log from the leader"
                };
                format!("member: node {}, {how}", plan.identity.node)
            }
        };
        assert!(got.starts_with(want), "{case}: {got}");
    }
}

#[test]
fn all_initial_members_compute_the_same_cluster() {
    let list = listed(&["a", "b", "c"]);
    let directories = [("a", 0xa), ("b", 0xb), ("c", 0xc)];
    let clusters: Vec<_> = directories
        .iter()
        .map(|(me, incarnation)| {
            let responses = directories
                .iter()
                .filter(|(peer, _)| peer != me)
                .map(|(peer, inc)| (name(peer), empty_peer(*inc)));
            let replica = ThisReplica {
                name: &name(me),
                incarnation: Incarnation(*incarnation),
                join_only: false,
                directory: None,
            };
            let decision = decide(&replica, &list, &responses.collect(), &[]);
            let Decision::Start(plan) = decision else {
                panic!("{me} does not form")
            };
            (plan.identity.cluster, plan.founders)
        })
        .collect();
    assert_eq!(clusters[0], clusters[1]);
    assert_eq!(clusters[0], clusters[2]);
}

#[test]
fn a_late_founder_starts_with_the_same_members() {
    let Decision::Start(first) = decide_for_a(&[("b", empty_peer(0xb)), ("c", empty_peer(0xc))], &[]) else {
        panic!("a does not form a cluster")
    };
    let members = first.founders.expect("the first members");
    let logless_peer = PeerIdentity {
        cluster: Some(first.identity.cluster),
        members: members.values().cloned().collect(),
        ..empty_peer(0xb)
    };
    let Decision::Start(second) = decide_for_a(&[("b", logless_peer)], &["c"]) else {
        panic!("a does not adopt b's members")
    };
    assert_eq!(second.identity, first.identity);
    assert_eq!(second.founders, Some(members));
}

#[test]
fn a_directory_of_another_replica_is_rejected() {
    let directory = StoredIdentity {
        cluster: ClusterId(7),
        node: NodeId(2),
        incarnation: OWN_DIR,
        name: name("b"),
    };
    assert!(check_owner(&name("b"), directory.clone()).is_ok());
    let fault = check_owner(&name("a"), directory).expect_err("another name");
    assert!(fault.to_string().contains("belongs to replica b"), "{fault}");
}

//! Tests of the planner's explanations of channel assignments.

mod segments;

use quorate_coordinator::{QueryCommand, WorkCommand, WorkItemId, WorkMove, WorkReport, WorkStatus};
use quorate_machine::Command;

use super::*;
use crate::fixture::TestCluster;

fn explanation(cluster: &TestCluster, work: WorkItemId) -> String {
    let explained = explain(&cluster.image(), cluster.now(), &[work]).remove(0);
    format!("{:?}: {}", explained.state, explained.sentences.join(" "))
}

/// Returns a cluster with these workers and a collection of one shard, that shard's data channel, and the
/// query channel of each replica.
fn cluster_with(workers: &[&str], replicas: u32) -> (TestCluster, WorkItemId, Vec<WorkItemId>) {
    let mut cluster = TestCluster::new();
    workers.iter().for_each(|name| cluster.add_worker(name, "", &[]));
    let collection = cluster.create_collection("a", 1);
    let mut query_channels = Vec::new();
    if replicas > 0 {
        cluster.load("a", replicas, &[]);
        let load = cluster.image().load(collection).expect("it is loaded");
        let channel = |replica: quorate_coordinator::QueryReplica| WorkItemId::QueryChannel {
            collection,
            replica: replica.id,
            shard: 0,
        };
        query_channels = load.replicas.into_iter().map(channel).collect();
    }
    (
        cluster,
        WorkItemId::DataChannel { collection, shard: 0 },
        query_channels,
    )
}

#[test]
fn a_channel_is_explained_at_each_stage_of_its_life() {
    let (mut cluster, work, _) = cluster_with(&[], 0);
    let mut check = |step: &mut dyn FnMut(&mut TestCluster), want: &str| {
        step(&mut cluster);
        assert_eq!(explanation(&cluster, work), want);
    };
    check(
        &mut |_| (),
        "Unassigned: No worker holds this assignment. It is waiting for a data node, and none is available.",
    );
    check(
        &mut |cluster| cluster.add_worker("d1", "", &[]),
        "Unassigned: No worker holds this assignment. It is queued for placement; data node d1 would get it \
         now.",
    );
    check(
        &mut |cluster| assert_eq!(cluster.plan_once(), 1),
        "Assigned: It is assigned to data node d1, which has not confirmed it yet. It stays there: no \
         eligible worker has a load low enough to justify a move.",
    );
    check(
        &mut |cluster| cluster.confirm_assignments(),
        "Held: Data node d1 holds it. It stays there: no eligible worker has a load low enough to \
         justify a move.",
    );
    check(
        &mut |cluster| {
            // A restart does not count against a run that has lasted.
            cluster.now_ms += 90_000;
            cluster.add_worker("d1", "", &[]);
        },
        "Assigned: Data node d1 held it before restarting and has not confirmed it again yet. It stays \
         there: no eligible worker has a load low enough to justify a move.",
    );
    check(
        &mut |cluster| {
            cluster.confirm_assignments();
            cluster.drain("d1");
        },
        "Held: Data node d1 holds it. Data node d1 is draining, but keeps the assignment for now. It is \
         waiting for a data node, and none is available.",
    );
    check(
        &mut |cluster| {
            cluster.add_worker("d2", "", &[]);
            cluster.plan_once();
        },
        "Moving: The assignment is moving from data node d1 to data node d2. Data node d2 gets it once \
         data node d1 has released it. It is moving because data node d1 is draining.",
    );
    cluster.end_session("d1");
    let gone = cluster.worker_ids["d1"];
    assert_eq!(
        explanation(&cluster, work),
        format!("Assigned: It was assigned to worker {gone}, which is gone; it will be reassigned.")
    );
}

#[test]
fn a_replica_without_an_eligible_worker_is_explained() {
    let (mut cluster, _, query_channels) = cluster_with(&["q1"], 2);
    cluster.run_until_idle();
    let waiting = query_channels
        .iter()
        .find(|work| cluster.holder(**work).is_none());
    let waiting = *waiting.expect("one worker cannot serve both replicas");
    let serving = query_channels
        .iter()
        .find(|work| **work != waiting)
        .expect("the second replica has a channel");
    let (_, replica, _) = serving.parts();
    assert_eq!(
        explanation(&cluster, waiting),
        format!(
            "Unassigned: No worker holds this assignment. It is waiting for a query node that can take it: q1 \
             serves replica {replica} of the collection, and a worker can serve only one replica."
        )
    );
    assert_eq!(
        explain_rejected_move(&cluster.image(), cluster.now(), waiting, cluster.worker_ids["q1"]),
        Some(format!(
            "q1 serves replica {replica} of the collection, and a worker can serve only one replica."
        ))
    );
}

#[test]
fn a_pending_or_paused_balancer_move_is_explained() {
    let mut cluster = TestCluster::new();
    cluster.add_worker("d1", "", &[]);
    let mut works: Vec<_> = (0..4)
        .map(|n| WorkItemId::DataChannel {
            collection: cluster.create_collection(&format!("c{n}"), 1),
            shard: 0,
        })
        .collect();
    cluster.run_until_idle();
    cluster.add_worker("d2", "", &[]);
    let work = works.remove(0);
    let last = |cluster: &TestCluster| {
        let explained = explain(&cluster.image(), cluster.now(), &[work]).remove(0);
        explained.sentences.last().cloned().unwrap_or_default()
    };
    assert_eq!(
        last(&cluster),
        "Data node d2 has over 10% less load, so this or another assignment of data node d1 will move \
         there, a few at a time."
    );
    cluster.apply(&Command::from(QueryCommand::PauseBalance { paused: true }));
    assert_eq!(last(&cluster), "It stays there because balancing is paused.");
}

#[test]
fn a_manual_move_is_explained() {
    let (mut cluster, work, _) = cluster_with(&["d1"], 0);
    cluster.run_until_idle();
    cluster.add_worker("d2", "", &[]);
    let (from, to) = (Some(cluster.worker_ids["d1"]), cluster.worker_ids["d2"]);
    cluster.apply(&Command::from(WorkCommand::Move(WorkMove { work, from, to })));
    assert!(explanation(&cluster, work).ends_with("It was moved manually."));
    cluster.confirm_assignments();
    cluster.confirm_assignments();
    assert_eq!(
        explanation(&cluster, work),
        "Held: Data node d2 holds it. It stays there for another 60 min because it was moved there \
         manually."
    );
}

fn report_failure(cluster: &mut TestCluster, worker: &str, work: WorkItemId) {
    let session = cluster.session(cluster.worker_ids[worker]);
    let why = "no room".to_owned();
    let reports = vec![WorkReport {
        work,
        status: WorkStatus::Failed { why },
    }];
    cluster.apply(&Command::from(WorkCommand::Report {
        session: session.id,
        epoch: session.epoch,
        reports,
    }));
}

#[test]
fn a_failure_is_explained_with_its_error() {
    let (mut cluster, work, _) = cluster_with(&["d1"], 0);
    cluster.plan_once();
    report_failure(&mut cluster, "d1", work);
    assert_eq!(
        explanation(&cluster, work),
        "AwaitingRetry: No worker holds this assignment; it will be retried in 0.2 s. It failed once; last \
         error: \"no room\"."
    );
}

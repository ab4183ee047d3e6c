//! Tests of the planner's explanations of channel assignments. `World` is a test cluster with a planner.

mod segments;

use quorate_coordinator::{QueryCommand, Work, WorkCommand, WorkMove, WorkReport, WorkStatus};
use quorate_machine::Command;

use super::*;
use crate::fixture::World;

fn explanation(world: &World, work: Work) -> String {
    let explained = explain(&world.image(), world.now(), &[work]).remove(0);
    format!("{:?}: {}", explained.state, explained.sentences.join(" "))
}

/// Returns a world with these workers and a collection of one shard, that shard's data channel, and the query
/// channel of each replica.
fn world(workers: &[&str], replicas: u32) -> (World, Work, Vec<Work>) {
    let mut world = World::new();
    workers.iter().for_each(|name| world.join(name, "", &[]));
    let collection = world.create("a", 1);
    let mut query_channels = Vec::new();
    if replicas > 0 {
        world.load("a", replicas, &[]);
        let load = world.image().load(collection).expect("the collection is loaded");
        let channel = |replica: quorate_coordinator::QueryReplica| Work::QueryChannel {
            collection,
            replica: replica.id,
            shard: 0,
        };
        query_channels = load.replicas.into_iter().map(channel).collect();
    }
    (world, Work::DataChannel { collection, shard: 0 }, query_channels)
}

#[test]
fn a_channel_is_explained_at_each_stage_of_its_life() {
    let (mut world, work, _) = world(&[], 0);
    let mut check = |step: &mut dyn FnMut(&mut World), want: &str| {
        step(&mut world);
        assert_eq!(explanation(&world, work), want);
    };
    check(
        &mut |_| (),
        "Unassigned: No worker holds this assignment. It is waiting for a data node, and none is available.",
    );
    check(
        &mut |world| world.join("d1", "", &[]),
        "Unassigned: No worker holds this assignment. It is queued for placement; data node d1 would get it \
         now.",
    );
    check(
        &mut |world| assert_eq!(world.run(), 1),
        "Assigned: It is assigned to data node d1, which has not confirmed it yet. It stays there: no \
         eligible worker has a load low enough to justify a move.",
    );
    check(
        &mut |world| world.confirm_assignments(),
        "Held: Data node d1 holds it. It stays there: no eligible worker has a load low enough to \
         justify a move.",
    );
    check(
        &mut |world| world.join("d1", "", &[]),
        "Assigned: Data node d1 held it before restarting and has not confirmed it again yet. It stays \
         there: no eligible worker has a load low enough to justify a move.",
    );
    check(
        &mut |world| {
            world.confirm_assignments();
            world.drain("d1");
        },
        "Held: Data node d1 holds it. Data node d1 is draining, but keeps the assignment for now. It is \
         waiting for a data node, and none is available.",
    );
    check(
        &mut |world| {
            world.join("d2", "", &[]);
            world.run();
        },
        "Moving: The assignment is moving from data node d1 to data node d2. Data node d2 gets it once \
         data node d1 has released it. It is moving because data node d1 is draining.",
    );
    world.end_session("d1");
    let gone = world.ids["d1"];
    assert_eq!(
        explanation(&world, work),
        format!("Assigned: It was assigned to worker {gone}, which is gone; it will be reassigned.")
    );
}

#[test]
fn a_replica_without_an_eligible_worker_is_explained() {
    let (mut world, _, query_channels) = world(&["q1"], 2);
    world.run_until_idle();
    let waiting = query_channels.iter().find(|work| world.holder(**work).is_none());
    let waiting = *waiting.expect("one worker cannot serve both replicas");
    let serving = query_channels
        .iter()
        .find(|work| **work != waiting)
        .expect("the second replica has a channel");
    let (_, replica, _) = serving.parts();
    assert_eq!(
        explanation(&world, waiting),
        format!(
            "Unassigned: No worker holds this assignment. It is waiting for a query node that can take it: q1 \
             serves replica {replica} of the collection, and a worker can serve only one replica."
        )
    );
    assert_eq!(
        explain_rejected_move(&world.image(), world.now(), waiting, world.ids["q1"]),
        Some(format!(
            "q1 serves replica {replica} of the collection, and a worker can serve only one replica."
        ))
    );
}

#[test]
fn a_pending_or_paused_balancer_move_is_explained() {
    let mut world = World::new();
    world.join("d1", "", &[]);
    let mut works: Vec<_> = (0..4)
        .map(|n| Work::DataChannel {
            collection: world.create(&format!("c{n}"), 1),
            shard: 0,
        })
        .collect();
    world.run_until_idle();
    world.join("d2", "", &[]);
    let work = works.remove(0);
    let last = |world: &World| {
        let explained = explain(&world.image(), world.now(), &[work]).remove(0);
        explained.sentences.last().cloned().unwrap_or_default()
    };
    assert_eq!(
        last(&world),
        "Data node d2 has over 10% less load, so this or another assignment of data node d1 will move \
         there, a few at a time."
    );
    world.apply(&Command::from(QueryCommand::PauseBalance { paused: true }));
    assert_eq!(last(&world), "It stays there because balancing is paused.");
}

#[test]
fn a_manual_move_is_explained() {
    let (mut world, work, _) = world(&["d1"], 0);
    world.run_until_idle();
    world.join("d2", "", &[]);
    let (from, to) = (Some(world.ids["d1"]), world.ids["d2"]);
    world.apply(&Command::from(WorkCommand::Move(WorkMove { work, from, to })));
    assert!(explanation(&world, work).ends_with("It was moved manually."));
    world.confirm_assignments();
    world.confirm_assignments();
    assert_eq!(
        explanation(&world, work),
        "Held: Data node d2 holds it. It stays there for another 60 min because it was moved there \
         manually."
    );
}

fn report_failure(world: &mut World, worker: &str, work: Work) {
    let session = world.session(world.ids[worker]);
    let why = "no room".to_owned();
    let reports = vec![WorkReport {
        work,
        status: WorkStatus::Failed { why },
    }];
    world.apply(&Command::from(WorkCommand::Report {
        session: session.id,
        epoch: session.epoch,
        reports,
    }));
}

#[test]
fn a_failure_is_explained_with_its_error() {
    let (mut world, work, _) = world(&["d1"], 0);
    world.run();
    report_failure(&mut world, "d1", work);
    assert_eq!(
        explanation(&world, work),
        "AwaitingRetry: No worker holds this assignment; it will be retried in 0.2 s. It failed once; last \
         error: \"no room\"."
    );
}

//! Explanations of channels.

mod segments;

use quorate_machine::{Command, QueryCommand, Said, Work, WorkCommand, WorkMove, WorkReport};

use super::*;
use crate::fixture::World;

fn said(world: &World, work: Work) -> String {
    let explained = explain(&world.image(), world.now(), &[work]).remove(0);
    format!("{:?}: {}", explained.standing, explained.sentences.join(" "))
}

/// A world with these workers and a collection of one shard, its data channel, and the query channels of its replicas.
fn world(workers: &[&str], replicas: u32) -> (World, Work, Vec<Work>) {
    let mut world = World::new();
    workers.iter().for_each(|name| world.join(name, "", &[]));
    let collection = world.create("a", 1);
    let mut led = Vec::new();
    if replicas > 0 {
        world.load("a", replicas, &[]);
        let load = world.image().load(collection).expect("it is loaded");
        let channel = |replica: quorate_machine::QueryReplica| Work::QueryChannel {
            collection,
            replica: replica.id,
            shard: 0,
        };
        led = load.replicas.into_iter().map(channel).collect();
    }
    (world, Work::DataChannel { collection, shard: 0 }, led)
}

#[test]
fn a_channel_from_its_beginning_to_its_end() {
    let (mut world, work, _) = world(&[], 0);
    let mut say = |step: &mut dyn FnMut(&mut World), want: &str| {
        step(&mut world);
        assert_eq!(said(&world, work), want);
    };
    say(
        &mut |_| (),
        "Free: No worker holds this assignment. It is waiting for a data node, and none is available.",
    );
    say(
        &mut |world| world.join("d1", "", &[]),
        "Free: No worker holds this assignment. It is queued for placement; data node d1 would get it \
         now.",
    );
    say(
        &mut |world| assert_eq!(world.run(), 1),
        "Given: It is assigned to data node d1, which has not confirmed it yet. It stays there: no \
         eligible worker has a load low enough to justify a move.",
    );
    say(
        &mut |world| world.report(),
        "Held: Data node d1 holds it. It stays there: no eligible worker has a load low enough to \
         justify a move.",
    );
    say(
        &mut |world| world.join("d1", "", &[]),
        "Given: Data node d1 held it before restarting and has not confirmed it again yet. It stays \
         there: no eligible worker has a load low enough to justify a move.",
    );
    say(
        &mut |world| {
            world.report();
            world.drain("d1");
        },
        "Held: Data node d1 holds it. Data node d1 is draining, but keeps the assignment for now. It is \
         waiting for a data node, and none is available.",
    );
    say(
        &mut |world| {
            world.join("d2", "", &[]);
            world.run();
        },
        "Moving: The assignment is moving from data node d1 to data node d2. Data node d2 gets it once \
         data node d1 has released it. It is moving because data node d1 is draining.",
    );
    world.leave("d1");
    let gone = world.ids["d1"];
    assert_eq!(
        said(&world, work),
        format!("Given: It was assigned to worker {gone}, which is gone; it will be reassigned.")
    );
}

#[test]
fn a_replica_that_finds_nobody() {
    let (mut world, _, led) = world(&["q1"], 2);
    world.settle();
    let waiting = led.iter().find(|work| world.holder(**work).is_none());
    let waiting = *waiting.expect("one worker cannot serve both");
    let serving = led.iter().find(|work| **work != waiting).expect("the other one");
    let (_, replica, _) = serving.parts();
    assert_eq!(
        said(&world, waiting),
        format!(
            "Free: No worker holds this assignment. It is waiting for a query node that can take it: q1 \
             serves replica {replica} of the collection, and a worker can serve only one replica."
        )
    );
    assert_eq!(
        objection(&world.image(), world.now(), waiting, world.ids["q1"]),
        Some(format!(
            "q1 serves replica {replica} of the collection, and a worker can serve only one replica."
        ))
    );
}

#[test]
fn what_the_balancer_waits_for() {
    let mut world = World::new();
    world.join("d1", "", &[]);
    let mut works: Vec<_> = (0..4)
        .map(|n| Work::DataChannel {
            collection: world.create(&format!("c{n}"), 1),
            shard: 0,
        })
        .collect();
    world.settle();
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
    world.apply(&Command::Query(QueryCommand::PauseBalance { paused: true }));
    assert_eq!(last(&world), "It stays there because balancing is paused.");
}

#[test]
fn what_was_moved_by_hand_says_so() {
    let (mut world, work, _) = world(&["d1"], 0);
    world.settle();
    world.join("d2", "", &[]);
    let (from, to) = (Some(world.ids["d1"]), world.ids["d2"]);
    world.apply(&Command::Work(WorkCommand::Move(WorkMove { work, from, to })));
    assert!(said(&world, work).ends_with("It was moved manually."));
    world.report();
    world.report();
    assert_eq!(
        said(&world, work),
        "Held: Data node d2 holds it. It stays there for another 60 min because it was moved there \
         manually."
    );
}

/// The worker could not take a work.
fn fail(world: &mut World, worker: &str, work: Work) {
    let session = world.session(world.ids[worker]);
    let why = "no room".to_owned();
    let reports = vec![WorkReport {
        work,
        said: Said::Failed { why },
    }];
    world.apply(&Command::Work(WorkCommand::Report {
        session: session.id,
        epoch: session.epoch,
        reports,
    }));
}

#[test]
fn what_failed_says_how() {
    let (mut world, work, _) = world(&["d1"], 0);
    world.run();
    fail(&mut world, "d1", work);
    assert_eq!(
        said(&world, work),
        "Resting: No worker holds this assignment; it will be retried in 0.2 s. It failed once; last \
         error: \"no room\"."
    );
}

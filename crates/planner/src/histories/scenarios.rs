//! Single faults and false alarms, with tighter bounds than a random history allows.

use quorate_coordinator::{
    DataCommand, Fault, IndexState, QueryCommand, SegmentId, TransferNode, WorkCommand, WorkItemId, WorkKind,
};
use quorate_machine::Command;
use quorate_state::feature;

use super::checks::{all_is_held, assert_no_false_verdict, settle};
use super::world::{Node, World};
use crate::fixture::TestCluster;
use crate::{PlannerState, explain};

/// These healthy workers, and a collection of two shards and twelve segments that is not loaded.
fn world_at(level: u32, workers: &str) -> (World, Vec<SegmentId>) {
    let mut world = World::new(TestCluster::at_feature_level(level));
    workers
        .split(' ')
        .for_each(|name| world.join(name, Node::default()));
    let collection = world.cluster.create_collection("a", 2);
    world.collections.push(collection);
    world.within(5, all_is_held);
    let flush = |_| {
        world.run(1, |_| ());
        world.cluster.flush(collection, 5_000)
    };
    let segments = (0..12).map(flush).collect();
    world.run(2, |_| ());
    (world, segments)
}

pub(super) fn unloaded(workers: &str) -> (World, Vec<SegmentId>) {
    world_at(feature::FEATURE_LEVEL_MAX, workers)
}

pub(super) fn loaded(workers: &str, replicas: u32) -> World {
    let (mut world, _) = unloaded(workers);
    world.cluster.load("a", replicas, &[]);
    settle(&mut world);
    world
}

pub(super) fn broken(fault: Fault) -> Node {
    Node {
        fault: Some(fault),
        ..Node::default()
    }
}

pub(super) fn has_counts(kind: WorkKind, want: &str) -> impl Fn(&World) -> Result<(), String> {
    move |world| {
        let counts = world.cluster.assignments_per_worker(kind);
        if counts == want {
            all_is_held(world)
        } else {
            Err(counts)
        }
    }
}

#[test]
fn a_new_replica_does_not_wait_until_restarted_nodes_have_proved_themselves() {
    for (names, crashes) in [(&["q1"][..], 2), (&["q1"], 3), (&["q2"], 3), (&["q1", "q2"], 3)] {
        let mut world = loaded("d1 q1 q2", 1);
        for _ in 0..crashes {
            for name in names {
                world.run(20, |_| ());
                world.crash(name);
            }
        }
        world.run(6, |_| ());
        world.cluster.load("a", 2, &[]);
        world.within(8, has_counts(WorkKind::QuerySegment, "q1:12 q2:12"));
    }
}

#[test]
fn a_broken_worker_gets_one_item_at_growing_intervals_and_returns_when_repaired() {
    for (name, kind, repaired) in [
        ("d2", WorkKind::DataChannel, "d1:1 d2:1"),
        ("q2", WorkKind::QuerySegment, "q1:6 q2:6"),
    ] {
        for (fault, restart_ms) in [
            (Fault::Failed, 0),
            (Fault::Hung, 0),
            (Fault::Crashed, 0),
            (Fault::Crashed, 3_000),
        ] {
            let mut world = loaded("d1 q1", 1);
            world.join(
                name,
                Node {
                    restart_ms,
                    ..broken(fault)
                },
            );
            let (moves, mut last_ms, mut unserved_ms) = (world.moves, world.elapsed_ms, 0);
            let mut was_unserved = false;
            world.run(1_200, |world| {
                assert_no_false_verdict(world);
                let count = world
                    .worker(name)
                    .map_or(0, |worker| worker.loads.iter().map(|load| load.count).sum());
                assert!(count <= 1, "{name} {fault}");
                unserved_ms += (world.elapsed_ms - last_ms) * u64::from(was_unserved);
                was_unserved = all_is_held(world).is_err();
                last_ms = world.elapsed_ms;
            });
            let allowed_ms = match (kind, fault) {
                (WorkKind::DataChannel, Fault::Hung) => 130_000,
                (WorkKind::DataChannel, _) => 20_000,
                _ => 0,
            };
            assert!(unserved_ms <= allowed_ms, "{name} {fault}: {unserved_ms} ms");
            assert!(
                world.moves - moves < 60,
                "{name} {fault}: {} moves",
                world.moves - moves
            );
            world.cluster.state = PlannerState::default();
            let (work, _) = world
                .items()
                .into_iter()
                .find(|(work, _)| work.kind() == kind)
                .expect("an item");
            world.within(5, |world| {
                let text = explain(&world.cluster.image(), world.cluster.now(), &[work])[0]
                    .sentences
                    .join(" ");
                text.contains(&format!("{name} is sick: it {fault}"))
                    .then_some(())
                    .ok_or(text)
            });
            world.node(name).fault = None;
            world.within(620, has_counts(kind, repaired));
            settle(&mut world);
            assert_eq!(world.cluster.image().sick_workers().count(), 0, "{name} {fault}");
        }
    }
}

#[test]
fn a_broken_index_node_uses_up_no_attempts() {
    for fault in Fault::ALL {
        let (mut world, _) = unloaded("d1 i1");
        world.node("i1").item_ms = 40_000;
        world.join("i2", broken(*fault));
        world.cluster.create_index();
        let mut was_sick = false;
        world.within(900, |world| {
            assert!(world.items().iter().all(|(_, state)| state.attempts == 0));
            assert_no_false_verdict(world);
            was_sick |= world.cluster.image().sick_workers().count() == 1;
            all_is_held(world)
        });
        assert!(was_sick || *fault == Fault::Hung, "{fault}");
    }
}

#[test]
fn a_hung_node_blocks_no_drain() {
    for (drained, seconds) in [("q3", 3), ("q1", 45)] {
        let mut world = loaded("d1 q1 q2", 1);
        world.join("q3", broken(Fault::Hung));
        world.run(2, |_| ());
        assert_eq!(world.worker("q3").expect("it is live").loads.len(), 1);
        world.cluster.drain(drained);
        world.within(seconds, all_is_held);
    }
}

#[test]
fn a_channel_leaves_a_node_that_never_releases_it_only_with_the_session() {
    let mut world = loaded("d1", 1);
    world.join(
        "d2",
        Node {
            hangs_in_release: true,
            ..broken(Fault::Hung)
        },
    );
    let session = world
        .worker("d2")
        .and_then(|worker| worker.session)
        .expect("it is live");
    world.run(5, |_| ());
    world.within(35, has_counts(WorkKind::DataChannel, "d1:2"));
    assert!(world.cluster.image().session(session).is_none());
}

#[test]
fn bad_work_is_set_aside_until_it_is_retried() {
    for workers in ["d1 i1", "d1 i1 i2", "d1 q1 q2 q3"] {
        for fault in Fault::ALL {
            let (mut world, segments) = unloaded(workers);
            world.bad_segments.insert(segments[1], *fault);
            world.cluster.create_index();
            world.cluster.load("a", 1, &[]);
            world.within(if *fault == Fault::Hung { 700 } else { 20 }, all_is_held);
            let mut minutes = 0;
            while world.cluster.image().set_aside_work().count() == 0 {
                assert!(minutes < 40, "{workers} {fault}: {}", world.describe());
                // Only other builds can show that a hang is not an outage.
                if *fault == Fault::Hung {
                    world.cluster.flush(world.collections[0], 5_000);
                }
                world.run(60, assert_no_false_verdict);
                minutes += 1;
            }
            assert!(world.crashes <= 8, "{workers}: {} crashes", world.crashes);
            let progress = world
                .cluster
                .image()
                .index_progress("", "a", "")
                .expect("an index");
            assert_eq!(progress[0].state == IndexState::Failed, workers.contains('i'));
            world.bad_segments.clear();
            world
                .cluster
                .apply(&WorkCommand::Retry { collection: None }.into());
            world.within(5, all_is_held);
        }
    }
}

#[test]
fn an_outage_blames_no_worker_and_gives_nothing_up() {
    for workers in ["d1 i1 q1", "d1 d2 i1 i2 q1 q2 q3 q4"] {
        for fault in [Fault::Failed, Fault::Hung] {
            let (mut world, _) = unloaded(workers);
            world.outage = Some(fault);
            world.cluster.create_index();
            world.cluster.load("a", 2, &[]);
            world.collections.push(world.cluster.create_collection("b", 1));
            world.run(1_000, assert_no_false_verdict);
            world.outage = None;
            world.within(10, |world| {
                assert_no_false_verdict(world);
                all_is_held(world)
            });
            world.run(60, assert_no_false_verdict);
        }
    }
}

#[test]
fn a_slow_load_that_advances_is_not_a_hang() {
    for (slow, item_ms) in [(&["q1"][..], 25_000), (&["q1", "q2"], 200_000)] {
        let (mut world, _) = unloaded("d1 q1 q2");
        slow.iter().for_each(|name| world.node(name).item_ms = item_ms);
        world.cluster.load("a", 1, &[]);
        world.within(500, |world| {
            assert_eq!(
                world.cluster.image().worker_faults(world.cluster.now()).count(),
                0
            );
            all_is_held(world)
        });
    }
}

#[test]
fn a_rolling_restart_blames_no_worker() {
    for restart_ms in [0, 3_000] {
        let (mut world, _) = unloaded("d1 d2 i1 i2 i3 q1 q2 q3");
        world
            .nodes
            .values_mut()
            .for_each(|node| (node.item_ms, node.restart_ms) = (9_000, restart_ms));
        world.cluster.create_index();
        world.cluster.load("a", 2, &[]);
        for name in world.names() {
            world.run(4, assert_no_false_verdict);
            world.crash(&name);
        }
        world.run(200, assert_no_false_verdict);
        assert_eq!(all_is_held(&world), Ok(()));
    }
}

#[test]
fn the_only_node_of_a_replica_can_be_drained() {
    let mut world = loaded("d1 q1 q2 q3", 2);
    for name in ["q1", "q2", "q3"] {
        world.cluster.drain(name);
        world.within(10, |world| {
            assert!(world.items().iter().all(|(work, _)| world.is_served(*work)));
            all_is_held(world)
        });
        world.restart(name);
        settle(&mut world);
    }
}

#[test]
fn full_nodes_in_one_group_do_not_stop_the_balancing_of_another() {
    let mut world = loaded("d1 q1 q2 q3", 3);
    let name = "small".to_owned();
    world
        .cluster
        .apply(&QueryCommand::CreateResourceGroup { name }.into());
    let collection = world.cluster.create_collection("b", 1);
    world.run(3, |_| ());
    for _ in 0..4 {
        world.cluster.flush(collection, 5_000);
    }
    world.cluster.load("b", 1, &["small"]);
    for (node, want) in [
        ("q4", "q1:12 q2:12 q3:12 q4:4"),
        ("q5", "q1:12 q2:12 q3:12 q4:2 q5:2"),
    ] {
        world.join(node, Node::default());
        let transfer = TransferNode {
            node: node.to_owned(),
            resource_group: "small".to_owned(),
        };
        world.cluster.apply(&QueryCommand::TransferNode(transfer).into());
        world.within(5, has_counts(WorkKind::QuerySegment, want));
    }
}

#[test]
fn a_hang_from_before_the_upgrade_times_out() {
    let (mut world, _) = world_at(feature::WORKER_HEALTH - 1, "d1 q1");
    world.join("q2", broken(Fault::Hung));
    world.cluster.load("a", 1, &[]);
    world.run(100, |_| ());
    assert!(all_is_held(&world).is_err());
    world.cluster.apply(&Command::RaiseFeatureLevel {
        level: feature::WORKER_HEALTH,
    });
    world.within(45, all_is_held);
}

#[test]
fn a_timeout_is_ignored_if_the_worker_has_advanced_meanwhile() {
    let (mut world, _) = unloaded("d1 q1");
    world.node("q1").item_ms = 5_000;
    world.cluster.load("a", 1, &[]);
    world.run(3, |_| ());
    let seen = world.worker("q1").expect("it is live");
    let (worker, advanced_at) = (seen.id, seen.progress.expect("it is tracked").advanced_at);
    world.run(6, |_| ());
    assert!(all_is_held(&world).is_err());
    let before = world.items();
    let items: Vec<WorkItemId> = before.iter().map(|(work, _)| *work).collect();
    world.cluster.apply(
        &WorkCommand::TimeOut {
            worker,
            advanced_at,
            items,
        }
        .into(),
    );
    assert_eq!(world.items(), before);
}

#[test]
fn a_hang_is_found_although_its_work_keeps_being_dropped() {
    for reports_progress in [false, true] {
        let (mut world, mut segments) = unloaded("d1 i1 q1");
        world.join("i2", broken(Fault::Hung));
        world.join("q2", Node::default());
        world
            .nodes
            .values_mut()
            .for_each(|node| node.reports_progress = reports_progress);
        world.cluster.create_index();
        world.cluster.load("a", 1, &[]);
        world.run(5, |_| ());
        world.node("q2").fault = Some(Fault::Hung);
        let collection = world.collections[0];
        for _ in 0..12 {
            world
                .cluster
                .apply(&DataCommand::DropSegments { collection, segments }.into());
            world.run(2, |_| ());
            segments = (0..2).map(|_| world.cluster.flush(collection, 5_000)).collect();
            world.run(8, |_| ());
        }
        let hung: Vec<_> = world
            .cluster
            .image()
            .worker_faults(world.cluster.now())
            .map(|(_, faults)| faults.name)
            .collect();
        assert_eq!(hung, ["q2", "i2"]);
    }
}

#[test]
fn a_worker_gets_time_to_release_what_it_has_long_been_building() {
    let (mut world, segments) = unloaded("d1 i1");
    world.node("i1").item_ms = 500_000;
    world.cluster.create_index();
    world.run(400, |_| ());
    let session = world.worker("i1").and_then(|worker| worker.session);
    let collection = world.collections[0];
    world
        .cluster
        .apply(&DataCommand::DropSegments { collection, segments }.into());
    world.within(10, all_is_held);
    assert_eq!(world.worker("i1").and_then(|worker| worker.session), session);
}

/// This is why the comparison with a fresh placement allows for the load that a division forces.
#[test]
fn small_replicas_of_two_collections_can_share_a_node_in_a_fresh_placement() {
    let (mut world, _) = unloaded("d1 q1 q2 q3");
    let collection = world.cluster.create_collection("b", 2);
    for _ in 0..12 {
        world.run(3, |_| ());
        world.cluster.flush(collection, 5_000);
    }
    world.cluster.load("a", 2, &[]);
    world.cluster.load("b", 2, &[]);
    world.within(60, has_counts(WorkKind::QuerySegment, "q1:12 q2:24 q3:12"));
}

//! An index node that joins must not hold up builds, nor lose those that advance.

use quorate_coordinator::{DataCommand, Fault, WorkItemId};

use super::checks::{all_is_held, assert_no_false_verdict};
use super::deadlines::{assert_no_timeout, slow};
use super::scenarios::{broken, unloaded};
use super::world::{Node, World};

fn hung(reports_progress: bool) -> Node {
    Node {
        reports_progress,
        confirms_builds: true,
        ..broken(Fault::Hung)
    }
}

fn has_build(world: &World) -> bool {
    !world.nodes["i2"].started.is_empty()
}

#[test]
fn a_hung_node_holds_up_no_build_for_long_and_returns_when_repaired() {
    for (reports_progress, hangs_in_release, seconds) in
        [(true, false, 35), (true, true, 75), (false, false, 75)]
    {
        let (mut world, _) = unloaded("d1 i1");
        world.join("i2", hung(reports_progress));
        world.node("i2").hangs_in_release = hangs_in_release;
        world.cluster.create_index();
        let sick_after_builds = |world: &mut World, count| {
            for _ in 0..count {
                world.cluster.flush(world.collections[0], 5_000);
                world.within(seconds, all_is_held);
                world.run(20, |_| ());
            }
            world.cluster.image().sick_workers().count()
        };
        assert_eq!(sick_after_builds(&mut world, 2), 1);
        assert_eq!(sick_after_builds(&mut world, 20), 1);
        assert_no_false_verdict(&world);
        world.node("i2").fault = None;
        assert_eq!(sick_after_builds(&mut world, 16), 0);
    }
}

#[test]
fn an_index_completes_although_compactions_keep_replacing_the_build_of_a_hung_node() {
    let (mut world, _) = unloaded("d1 i1");
    world.join("i2", hung(true));
    world.cluster.create_index();
    let (collection, mut complete_at) = (world.collections[0], world.cluster.now_ms);
    for _ in 0..20 {
        world.run(10, |world| {
            if all_is_held(world).is_ok() {
                complete_at = world.cluster.now_ms;
            }
            assert!(
                world.cluster.now_ms - complete_at < 60_000,
                "{}",
                world.describe()
            );
        });
        if has_build(&world) {
            let builds = world.nodes["i2"].started.keys();
            let segments = builds
                .filter_map(|work| match work {
                    WorkItemId::IndexTask { segment, .. } => Some(*segment),
                    _ => None,
                })
                .collect();
            world
                .cluster
                .apply(&DataCommand::DropSegments { collection, segments }.into());
        }
        for _ in 0..2 {
            world.cluster.flush(collection, 5_000);
        }
    }
}

#[test]
fn a_slow_first_build_finishes_if_it_advances_or_the_other_nodes_are_slow_too() {
    for (peer_seconds, reports_progress) in [(0, true), (200, false)] {
        let (mut world, mut segments) = unloaded("d1");
        let collection = world.collections[0];
        segments.truncate(10);
        world
            .cluster
            .apply(&DataCommand::DropSegments { collection, segments }.into());
        for (name, seconds) in [("i1", peer_seconds), ("i2", 550)] {
            world.join(name, slow(seconds, reports_progress));
            world.node(name).confirms_builds = true;
        }
        world.cluster.create_index();
        world.run(540, assert_no_timeout);
        assert!(has_build(&world));
        world.within(20, all_is_held);
    }
}

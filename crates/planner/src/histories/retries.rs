//! Work that is set aside on weak evidence.

use quorate_coordinator::Fault;

use super::checks::{all_is_held, assert_no_false_verdict};
use super::scenarios::{broken, loaded};
use super::world::World;

/// A segment has just been set aside for crashing the only query node.
fn set_aside() -> World {
    let mut world = loaded("d1 q1", 1);
    let segment = world.cluster.flush(world.collections[0], 5_000);
    world.bad_segments.insert(segment, Fault::Crashed);
    world.within(60, |world| {
        let count = world.cluster.image().set_aside_work().count();
        (count == 1).then_some(()).ok_or_else(String::new)
    });
    world
}

#[test]
fn work_that_is_set_aside_after_a_chance_crash_returns_in_a_minute() {
    let mut world = set_aside();
    world.bad_segments.clear();
    world.within(70, all_is_held);
}

#[test]
fn work_that_does_crash_workers_gets_only_one_early_retry() {
    let mut world = set_aside();
    let crashes = world.crashes;
    world.run(55, |world| assert_eq!(world.crashes, crashes));
    world.run(1_100, |_| ());
    assert_eq!(world.crashes, crashes + 1);
}

#[test]
fn a_retry_that_fails_on_a_sick_worker_is_repeated_on_a_healthy_one() {
    let mut world = set_aside();
    world.run(100, |_| ());
    world.bad_segments.clear();
    let (work, state) = world
        .items()
        .into_iter()
        .find(|(_, state)| state.is_set_aside())
        .expect("an item");
    // The new node looks healthy when the backoff ends.
    world.cluster.drain("q1");
    world.run((state.free_at.0 - world.cluster.now_ms) / 1_000 + 2, |_| ());
    world.join("q2", broken(Fault::Crashed));
    world.within(30, |world| {
        let state = world.cluster.image().work_state(work).expect("it exists");
        state.failure_on("q2").map(|_| ()).ok_or_else(String::new)
    });
    world.restart("q1");
    world.within(120, all_is_held);
}

#[test]
fn a_segment_that_crashes_nodes_is_found_while_new_segments_keep_loading() {
    let mut world = loaded("d1 q1 q2", 1);
    world.nodes.values_mut().for_each(|node| node.item_ms = 1_500);
    let segment = world.cluster.flush(world.collections[0], 5_000);
    world.bad_segments.insert(segment, Fault::Crashed);
    while world.cluster.image().set_aside_work().count() == 0 {
        assert!(
            world.crashes <= 20 && world.elapsed_ms < 1_000_000,
            "{}",
            world.crashes
        );
        world.cluster.flush(world.collections[0], 5_000);
        world.run(1, assert_no_false_verdict);
    }
}

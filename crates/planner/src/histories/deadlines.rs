//! Slow workers, with and without progress reports, and the hangs that must still be found.

use std::collections::BTreeSet;

use quorate_coordinator::{DataCommand, Fault, IndexState, WorkCommand, WorkKind};

use super::checks::{all_is_held, assert_no_false_verdict};
use super::scenarios::{broken, has_counts, loaded, unloaded};
use super::world::{Node, World};
use crate::PlannerState;

pub(super) fn slow(seconds: u64, reports_progress: bool) -> Node {
    Node {
        item_ms: seconds * 1_000,
        reports_progress,
        ..Node::default()
    }
}

fn failing(world: &World) -> BTreeSet<String> {
    let image = world.cluster.image();
    image
        .worker_faults(world.cluster.now())
        .map(|(_, faults)| faults.name)
        .collect()
}

pub(super) fn assert_no_timeout(world: &World) {
    assert!(failing(world).is_empty(), "{}", world.describe());
}

fn times_out(name: &str) -> impl Fn(&World) -> Result<(), String> {
    move |world| {
        failing(world)
            .iter()
            .eq([name])
            .then_some(())
            .ok_or("no timeout".to_owned())
    }
}

fn count(world: &World, name: &str, kind: WorkKind) -> u64 {
    world.worker(name).expect("it is live").load(kind).count
}

#[test]
fn no_take_or_build_that_advances_times_out_nor_what_is_queued_behind_it() {
    let (mut world, _) = unloaded("d1 i1 q1");
    for name in ["d2", "i2", "q2"] {
        world.join(name, slow(1_000, true));
    }
    world.cluster.create_index();
    world.cluster.load("a", 1, &[]);
    world.run(500, assert_no_timeout);
    let pending = |name| {
        world
            .worker(name)
            .and_then(|worker| worker.progress)
            .expect("it is live")
            .pending
    };
    assert!(pending("d2") > 0 && pending("i2") > 0 && pending("q2") > 4);
    world.cluster.state = PlannerState::default();
    world.run(1_550, assert_no_timeout);
    assert_eq!(has_counts(WorkKind::DataChannel, "d1:1 d2:1")(&world), Ok(()));
}

#[test]
fn a_slow_release_keeps_its_session_only_if_it_advances() {
    for reports_progress in [true, false] {
        let mut world = loaded("d1 d2", 1);
        *world.node("d1") = Node {
            release_ms: 1_000_000,
            ..slow(0, reports_progress)
        };
        let id = world.cluster.worker_ids["d1"];
        world.cluster.drain("d1");
        world.within(1_020, all_is_held);
        assert_eq!(world.cluster.worker_ids["d1"] == id, reports_progress);
    }
}

#[test]
fn a_worker_or_one_item_that_stops_advancing_times_out() {
    for (is_one_item, seconds) in [(false, 40), (true, 200)] {
        let (mut world, _) = unloaded("d1 q1");
        world.join("q2", slow(9_000, true));
        world.cluster.load("a", 1, &[]);
        world.run(300, assert_no_timeout);
        if is_one_item {
            let work = *world.nodes["q2"].started.keys().last().expect("it is loading");
            world.bad_segments.insert(work.local_id().into(), Fault::Hung);
        } else {
            world.node("q2").fault = Some(Fault::Hung);
        }
        world.within(seconds, times_out("q2"));
        let failed = world.items().iter().filter(|(_, item)| item.failures > 0).count();
        assert_eq!(failed, if is_one_item { 1 } else { 7 });
    }
}

#[test]
fn time_spent_advancing_on_dropped_work_does_not_count_against_later_work() {
    for has_new_leader in [false, true] {
        let (mut world, segments) = unloaded("d1 i1");
        world.join("i2", slow(9_000, true));
        world.cluster.create_index();
        world.run(300, assert_no_timeout);
        let collection = world.collections[0];
        world
            .cluster
            .apply(&DataCommand::DropSegments { collection, segments }.into());
        world.run(5, assert_no_timeout);
        if has_new_leader {
            world.cluster.state = PlannerState::default();
        }
        world.run(300, assert_no_timeout);
        world.node("i2").reports_progress = false;
        for _ in 0..2 {
            world.cluster.flush(collection, 5_000);
        }
        world.run(40, assert_no_timeout);
        world.within(40, times_out("i2"));
    }
}

#[test]
fn a_drain_ends_although_its_targets_are_slow_and_report_no_progress() {
    for (drained, targets, seconds) in [
        ("d1", "d2", 200),
        ("d1", "d2 d3", 1_000),
        ("q1", "q2", 1_000),
        ("q1", "q2 q3", 400),
    ] {
        let mut world = loaded("d1 q1", 1);
        world.cluster.drain(drained);
        targets
            .split(' ')
            .for_each(|name| world.join(name, slow(seconds, false)));
        world.within(30 * seconds, all_is_held);
    }
}

#[test]
fn a_drain_ends_although_hanging_segments_keep_its_only_target_busy() {
    let mut world = loaded("d1 q1", 1);
    world.cluster.drain("q1");
    for _ in 0..2 {
        let segment = world.cluster.flush(world.collections[0], 5_000);
        world.bad_segments.insert(segment, Fault::Hung);
    }
    world.run(5, |_| ());
    world.join("q2", Node::default());
    world.within(700, |world| {
        assert_no_false_verdict(world);
        all_is_held(world)
    });
}

#[test]
fn a_drain_onto_a_hung_node_stalls_a_channel_for_a_bounded_time_and_ends_after_the_repair() {
    for (reports_progress, stall_ms) in [(true, 70_000), (false, 1_220_000)] {
        let mut world = loaded("d1", 1);
        world.cluster.drain("d1");
        world.join("d2", broken(Fault::Hung));
        world.node("d2").reports_progress = reports_progress;
        let mut served_at = [world.elapsed_ms; 2];
        world.run(20_000, |world| {
            for ((work, _), at) in world.items().into_iter().zip(&mut served_at) {
                if world.is_served(work) {
                    *at = world.elapsed_ms;
                }
                assert!(world.elapsed_ms - *at < stall_ms);
            }
        });
        *world.node("d2") = slow(if reports_progress { 300 } else { 0 }, reports_progress);
        world.within(1_300, all_is_held);
    }
}

#[test]
fn the_only_node_of_a_replica_finishes_although_it_is_slow_and_reports_no_progress() {
    let (mut world, segments) = unloaded("d1 q1");
    let collection = world.collections[0];
    world
        .cluster
        .apply(&DataCommand::DropSegments { collection, segments }.into());
    world.join("q2", slow(400, false));
    world.cluster.load("a", 2, &[]);
    world.within(8_000, all_is_held);
}

#[test]
fn a_channel_that_is_slow_everywhere_passes_a_trial_without_progress_reports() {
    let mut world = loaded("d1", 1);
    *world.node("d1") = slow(200, false);
    world.join("d2", slow(200, false));
    world.within(1_500, has_counts(WorkKind::DataChannel, "d1:1 d2:1"));
}

#[test]
fn a_long_attempt_on_a_hung_node_ends_when_the_channel_has_another_option() {
    for is_resumed in [false, true] {
        let mut world = loaded("d1", 1);
        world.cluster.drain("d1");
        world.join("d2", broken(Fault::Hung));
        world.run(1_000, |_| ());
        world.within(700, |world| {
            (count(world, "d2", WorkKind::DataChannel) == 0)
                .then_some(())
                .ok_or_else(String::new)
        });
        world.within(700, |world| {
            (count(world, "d2", WorkKind::DataChannel) == 1)
                .then_some(())
                .ok_or_else(String::new)
        });
        world.run(200, |world| {
            assert_eq!(count(world, "d2", WorkKind::DataChannel), 1)
        });
        if is_resumed {
            let (worker, draining) = (world.cluster.worker_ids["d1"], false);
            world
                .cluster
                .apply(&WorkCommand::Drain { worker, draining }.into());
        } else {
            world.join("d3", Node::default());
        }
        world.within(10, all_is_held);
    }
}

#[test]
fn hung_nodes_that_report_progress_are_reported_after_short_trials() {
    let (mut world, _) = unloaded("d1 i1");
    for name in ["d2", "i2"] {
        world.join(
            name,
            Node {
                reports_progress: true,
                ..broken(Fault::Hung)
            },
        );
    }
    world.cluster.create_index();
    let mut served_at = world.elapsed_ms;
    for _ in 0..20 {
        world.run(7, |world| {
            assert_no_false_verdict(world);
            if count(world, "d2", WorkKind::DataChannel) == 0 {
                served_at = world.elapsed_ms;
            }
            assert!(world.elapsed_ms - served_at < 16_000);
        });
        if count(&world, "d2", WorkKind::DataChannel) == 0 {
            world.cluster.flush(world.collections[0], 5_000);
        }
    }
    assert_eq!(
        world.cluster.image().sick_workers().count(),
        2,
        "{}",
        world.describe()
    );
}

#[test]
fn a_build_that_has_begun_on_a_proven_node_gets_ten_times_its_deadline_among_quick_ones() {
    let (mut world, _) = unloaded("d1 i1 i2");
    world.cluster.create_index();
    world.within(20, all_is_held);
    *world.node("i2") = slow(9_000, false);
    world.node("i2").confirms_builds = true;
    for _ in 0..2 {
        world.cluster.flush(world.collections[0], 5_000);
    }
    world.run(600, assert_no_timeout);
    world.within(250, times_out("i2"));
}

#[test]
fn a_hung_reload_moves_only_once_a_peer_has_loaded_something() {
    let mut world = loaded("d1 d2", 1);
    world.node("d1").fault = Some(Fault::Hung);
    world.cluster.flush(world.collections[0], 5_000);
    world.run(200, assert_no_timeout);
    world.cluster.flush(world.collections[0], 5_000);
    world.cluster.create_collection("b", 2);
    world.within(10, times_out("d1"));
    world.within(10, has_counts(WorkKind::DataChannel, "d2:4"));
}

#[test]
fn an_earlier_hang_and_an_election_move_no_channel_that_is_being_reloaded() {
    let mut world = loaded("d1 d2", 1);
    world.node("d1").fault = Some(Fault::Hung);
    world.cluster.create_collection("b", 1);
    world.within(40, times_out("d1"));
    world.run(5, |_| ());
    world.cluster.flush(world.collections[0], 5_000);
    world.cluster.state = PlannerState::default();
    let moves = world.moves;
    world.run(25, |world| assert_eq!(world.moves, moves));
    assert_eq!(world.nodes["d1"].started.len(), 1);
}

#[test]
fn the_only_index_node_gets_longer_to_release_a_build() {
    let (mut world, segments) = unloaded("d1");
    world.join(
        "i1",
        Node {
            release_ms: 400_000,
            ..slow(100, false)
        },
    );
    world.cluster.create_index();
    world.run(5, |_| ());
    let (collection, id) = (world.collections[0], world.cluster.worker_ids["i1"]);
    world
        .cluster
        .apply(&DataCommand::DropSegments { collection, segments }.into());
    world.within(420, all_is_held);
    assert_eq!(world.cluster.worker_ids["i1"], id);
}

#[test]
fn one_crash_does_not_delay_work_that_is_set_aside_for_errors() {
    let (mut world, segments) = unloaded("d1 i1");
    world.bad_segments.insert(segments[1], Fault::Failed);
    world.cluster.create_index();
    world.run(300, |_| ());
    assert_eq!(world.cluster.image().set_aside_work().count(), 1);
    world.node("i1").restart_ms = 3_000;
    world.bad_segments.insert(segments[1], Fault::Crashed);
    world.within(70, |world| {
        (world.crashes == 1).then_some(()).ok_or_else(String::new)
    });
    world.bad_segments.clear();
    world.within(70, all_is_held);
}

#[test]
fn builds_that_fail_for_ten_minutes_can_be_retried() {
    let (mut world, _) = unloaded("d1 i1");
    world.outage = Some(Fault::Failed);
    world.cluster.create_index();
    let state = |world: &World| {
        world
            .cluster
            .image()
            .index_progress("", "a", "")
            .expect("an index")[0]
            .state
    };
    world.run(500, |world| {
        assert_eq!(world.cluster.image().failed_builds().count(), 0)
    });
    world.run(300, assert_no_false_verdict);
    assert_eq!(state(&world), IndexState::Failed);
    let items = world
        .cluster
        .image()
        .failed_builds()
        .map(|build| build.work)
        .collect();
    world.cluster.apply(&WorkCommand::RetryBuilds { items }.into());
    assert_eq!(state(&world), IndexState::InProgress);
}

//! Every worker keeps crashing: because of several items, or for reasons that only look like that.

use quorate_state::feature::FEATURE_LEVEL_MAX;

use crate::promises::{all_run, set_policy, setup};
use crate::real::Real;
use crate::schedule::{Defect, Event, Random, Setup};
use crate::world::World;

fn poisoned(setup: Setup, standbys: u64, count: usize, delay_ms: u64) -> World<Real> {
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX).with_standbys(standbys), setup);
    world.run(100_000);
    world.apply(Event::Put(count, Defect::CrashesAfter(delay_ms)));
    world
}

fn has_found(count: usize) -> impl Fn(&World<Real>) -> bool {
    move |world| all_run(world) && world.control.pool().summary().set_aside == count as u64
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn more_poison_than_workers_is_found() {
    let usual = setup(3, 30);
    for (setup, standbys, count, delay_ms) in [
        (usual, 0, 5, 0),
        (usual, 0, 5, 10_000),
        (usual, 0, 10, 3_000),
        (usual, 1, 5, 0),
        (setup(1, 16), 0, 3, 3_000),
        (
            Setup {
                is_strict: true,
                renames: true,
                ..usual
            },
            0,
            5,
            0,
        ),
        (
            Setup {
                restart_ms: 20_000,
                ..usual
            },
            0,
            5,
            3_000,
        ),
        (
            Setup {
                load_ms: 5_000,
                ..usual
            },
            0,
            5,
            1_000,
        ),
    ] {
        let mut world = poisoned(setup, standbys, count, delay_ms);
        let is_found = world.within(1_500_000, has_found(count));
        let case = format!(
            "{} crashes by {} ms: {setup:?} {standbys} {count} {delay_ms}",
            world.crashes, world.now
        );
        assert!(
            is_found && world.crashes <= 25 * setup.workers + 10 * count,
            "{case}"
        );
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn new_leaders_do_not_stall_the_search() {
    let mut world = poisoned(setup(3, 30), 0, 5, 1_000);
    while !world.within(5_000, has_found(5)) {
        assert!(world.now < 900_000, "{} crashes", world.crashes);
        world.apply(Event::NewLeader);
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn every_item_runs_after_a_repair_during_the_search() {
    for repair_ms in [20_000, 50_000, 90_000] {
        let mut world = poisoned(setup(3, 30), 0, 10, 3_000);
        world.run(repair_ms);
        world.repair_items();
        assert!(world.within(60_000, all_run), "{repair_ms}");
        assert!(
            world.within(400_000, |world| world.counts().iter().sum::<usize>() == 40),
            "{repair_ms}"
        );
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn everything_runs_a_minute_after_a_release_that_crashes_at_irregular_times() {
    for (workers, shortest_ms, spread_ms) in [(3, 500, 2_000), (3, 500, 10_000), (5, 3_000, 3_000)] {
        let setup = setup(workers, 30);
        let (mut world, mut random) = (World::new(Real::new(FEATURE_LEVEL_MAX), setup), Random(0));
        let mut crashes_at = vec![0; workers];
        while world.now < 600_000 {
            for (index, at) in crashes_at.iter_mut().enumerate() {
                if world.now >= *at {
                    world.apply(Event::Kill(index));
                    *at = world.now + setup.restart_ms + shortest_ms + random.below(spread_ms) as u64;
                }
            }
            world.step();
        }
        assert!(world.within(62_000, all_run), "{workers} {spread_ms}");
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn a_wrong_verdict_ends_although_workers_keep_dying() {
    for run_ms in [3_000, 10_000, 20_000] {
        let (mut world, mut random) = (World::new(Real::new(FEATURE_LEVEL_MAX), setup(3, 4)), Random(5));
        let has_verdict = |world: &World<Real>| world.control.pool().summary().set_aside > 0;
        world.apply(Event::Spoil(0, Defect::CrashesAfter(run_ms)));
        assert!(world.within(900_000, has_verdict));
        world.repair_items();
        let mut late = 0;
        for _ in 0..150 {
            world.run(2_000 + random.below(25_000) as u64);
            world.apply(Event::Kill(random.below(3)));
            late += u32::from(!world.within(3_000, all_run));
        }
        assert!(!has_verdict(&world) && late < 18, "{run_ms}: {late}");
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn items_that_queued_through_an_outage_of_crashes_are_no_suspects() {
    let setup = Setup {
        load_ms: 5_000,
        loaders: 4,
        ..setup(5, 30)
    };
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
    (0..5).for_each(|index| world.apply(Event::Set(index, Some(Defect::CrashesAfter(3_000)))));
    world.run(60_000);
    (0..5).for_each(|index| world.apply(Event::Set(index, None)));
    assert!(world.within(25_000, all_run));
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn no_item_waits_for_a_witness_that_is_full() {
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup(3, 3));
    set_policy(&mut world, |policy| policy.max_items_per_worker = Some(1));
    for kill in 0..12 {
        world.run(2_000);
        world.apply(Event::Kill(0));
        assert!(world.within(3_000, all_run), "{kill}");
    }
}

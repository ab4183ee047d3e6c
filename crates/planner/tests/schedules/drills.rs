//! Workers die again and again, and no item is the cause.

use quorate_state::feature::{FEATURE_LEVEL_MAX, LASTING_RUNS};

use crate::control::TTL_MS;
use crate::promises::{all_run, set_policy, setup};
use crate::real::Real;
use crate::schedule::{Defect, Event, Random, Setup};
use crate::standbys::{has_standbys, items, start};
use crate::world::{GRACE_MS, World};

const LOAD_MS: u64 = 2_000;

fn service(workers: usize, items: usize, renames: bool) -> Setup {
    Setup {
        renames,
        load_ms: LOAD_MS,
        restart_ms: 1_000,
        ..setup(workers, items)
    }
}

fn kill_owner(world: &mut World<Real>) {
    world.apply(Event::Kill(world.owner(0).unwrap()));
}

fn kill_owner_100_times(setup: Setup, standbys: usize, interval_ms: u64) {
    let mut world = start(setup, standbys);
    let limit_ms = if standbys > 0 {
        GRACE_MS
    } else {
        GRACE_MS + LOAD_MS
    };
    for kill in 0..100 {
        let next_at = world.now + interval_ms;
        let case = format!("kill {kill}, {interval_ms} ms apart, {standbys} standbys, {setup:?}");
        kill_owner(&mut world);
        assert!(world.within(limit_ms, |world| world.is_served(0)), "{case}");
        if kill % 7 == 6 {
            world.apply(Event::NewLeader);
        }
        world.run(next_at - world.now);
        // A planned move stops an item for one step.
        assert!(
            world.is_served(0) || world.within(200, |world| world.is_served(0)),
            "{case}"
        );
        assert_eq!(world.control.pool().summary().set_aside, 0, "{case}");
    }
}

fn drill(workers: usize, items: usize, interval_ms: u64) {
    for renames in [false, true] {
        for standbys in [0, 1] {
            kill_owner_100_times(service(workers, items, renames), standbys, interval_ms);
        }
    }
}

#[test]
fn the_hundredth_failover_is_as_fast_as_the_first() {
    for (workers, items, interval_ms) in [(2, 1, 5_000), (3, 12, 5_000), (10, 30, 5_000)] {
        drill(workers, items, interval_ms);
    }
}

#[test]
#[ignore = "120 drills; `tests/full pool-schedules` runs them"]
fn the_hundredth_failover_is_as_fast_in_every_pool() {
    for (interval_ms, sizes) in [
        (5_000, Vec::from_iter(2..=10)),
        (20_000, vec![2, 3, 10]),
        (60_000, vec![2, 3, 10]),
    ] {
        for workers in sizes {
            drill(workers, 1, interval_ms);
            drill(workers, 30, interval_ms);
        }
    }
}

#[test]
fn no_failover_is_late_when_workers_die_in_turn_or_at_random() {
    for (workers, standbys, is_strict) in [
        (1, 0, false),
        (2, 0, false),
        (3, 0, true),
        (3, 1, false),
        (3, 2, true),
    ] {
        for is_random in [false, true] {
            let setup = Setup {
                is_strict,
                restart_ms: 1_000,
                ..setup(workers, 8)
            };
            let (mut world, mut random) = (start(setup, standbys), Random(workers as u64));
            let limit_ms = 500 + if is_strict { TTL_MS } else { GRACE_MS };
            for kill in 0..60 {
                let victim = if is_random {
                    random.below(workers)
                } else {
                    kill % workers
                };
                world.apply(Event::Kill(victim));
                for _ in 0..limit_ms as usize / 100 + 5 + random.below(250) {
                    world.step();
                    world.measure_waits();
                }
                assert!(
                    world.longest_wait_ms <= limit_ms,
                    "{} ms at kill {kill}: {standbys} {setup:?}",
                    world.longest_wait_ms
                );
            }
        }
    }
}

#[test]
fn a_full_pool_fails_over_as_soon_as_its_worker_is_back() {
    let mut world = start(setup(3, 3), 0);
    set_policy(&mut world, |policy| policy.max_items_per_worker = Some(1));
    for kill in 0..12 {
        world.run(2_000);
        kill_owner(&mut world);
        assert!(world.within(2_100, all_run), "{kill}");
    }
}

#[test]
fn an_item_waits_only_after_more_crashes_than_workers_are_left_and_at_most_a_minute() {
    for has_new_worker in [false, true] {
        let mut world = start(
            Setup {
                restart_ms: 600_000,
                ..setup(5, 5)
            },
            0,
        );
        for _ in 0..2 {
            kill_owner(&mut world);
            assert!(world.within(1_100, all_run));
        }
        kill_owner(&mut world);
        assert!(!world.within(30_000, |world| world.is_served(0)));
        assert_eq!(world.control.pool().summary().most_crashes, 3);
        let (event, limit_ms) = if has_new_worker {
            (Event::Start(None), 200)
        } else {
            (Event::NewLeader, 31_100)
        };
        world.apply(event);
        assert!(world.within(limit_ms, all_run));
        assert!(world.within(5_000, |world| world.control.pool().summary().most_crashes == 0));
    }
}

#[test]
fn survivors_take_the_copies_of_an_item_that_has_run_for_15_seconds() {
    let mut world = start(
        Setup {
            restart_ms: 600_000,
            ..setup(3, 1)
        },
        1,
    );
    world.run(60_000);
    kill_owner(&mut world);
    assert!(!world.within(15_000, has_standbys(1)));
    assert_eq!(world.control.pool().summary().missing_standbys, 1);
    assert!(world.within(500, has_standbys(1)));
    assert_eq!(world.control.pool().summary().missing_standbys, 0);
}

#[test]
fn random_kills_do_not_leave_the_items_on_one_worker() {
    for seed in 0..24 {
        let (renames, standbys) = (seed % 2 == 1, seed as usize / 2 % 2);
        let (mut world, mut random) = (start(service(3, 30, renames), standbys), Random(seed));
        for _ in 0..12 {
            world.run(4_000 + random.below(20_000) as u64);
            world.apply(Event::Kill(random.below(3)));
        }
        world.run(15_000 + if renames { TTL_MS } else { 0 });
        assert!(
            world.counts().iter().all(|count| *count <= 20),
            "{seed}: {:?}",
            world.counts()
        );
        assert!(world.within(200_000, World::is_balanced), "{seed}");
    }
}

#[test]
fn a_drain_does_not_wait_until_a_restarted_worker_has_proved_itself() {
    for renames in [false, true] {
        let mut world = start(
            Setup {
                renames,
                ..setup(2, 20)
            },
            0,
        );
        for _ in 0..4 {
            world.run(40_000);
            world.apply(Event::Kill(1));
        }
        world.run(3_000);
        world.apply(Event::Deploy(0, None));
        assert!(
            world.within(8_000, |world| world.counts() == [0, 20]),
            "{:?}",
            world.counts()
        );
    }
}

#[test]
fn standbys_return_to_a_zone_that_has_failed_twice() {
    for renames in [false, true] {
        let mut real = Real::new(FEATURE_LEVEL_MAX).with_standbys(1);
        real.zones = vec!["a", "b"];
        let mut world = World::new(
            real,
            Setup {
                renames,
                restart_ms: 20_000,
                ..setup(4, 20)
            },
        );
        for _ in 0..2 {
            world.run(60_000);
            world.apply(Event::Kill(1));
            world.apply(Event::Kill(3));
        }
        let is_spread = |world: &World<Real>| {
            let (runs, copies) = (world.counts(), world.standbys());
            all_run(world) && copies[1] + copies[3] >= runs[0] + runs[2]
        };
        assert!(world.within(23_000, is_spread), "{:?}", world.standbys());
    }
}

#[test]
fn everything_runs_soon_after_a_release_that_crashes_at_irregular_times() {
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
        assert!(world.within(7_000, all_run), "{workers} {spread_ms}");
    }
}

#[test]
fn items_that_queued_through_an_outage_of_crashes_recover_together() {
    let setup = Setup {
        load_ms: 5_000,
        loaders: 4,
        ..setup(5, 30)
    };
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
    (0..5).for_each(|index| world.apply(Event::Set(index, Some(Defect::CrashesAfter(3_000)))));
    world.run(60_000);
    (0..5).for_each(|index| world.apply(Event::Set(index, None)));
    // The workers prove themselves in 16 s, and then each loads two items, one after the other.
    assert!(world.within(27_000, all_run));
}

#[test]
fn an_upgrade_releases_the_items_that_wait_in_a_search() {
    let mut world = World::new(Real::new(LASTING_RUNS), setup(1, 8));
    for _ in 0..8 {
        world.run(4_000);
        kill_owner(&mut world);
        world.run(GRACE_MS);
    }
    assert!(
        items(&world)
            .iter()
            .all(|item| item.needs_worker() && item.retry.unwrap().wait_ms > 30_000)
    );
    world.control.state.raise_feature_level(FEATURE_LEVEL_MAX);
    assert!(world.within(1_100, all_run));
    kill_owner(&mut world);
    assert!(world.within(2_100, all_run));
    assert_eq!(world.control.pool().summary().most_crashes, 1);
    quorate_coordinator::audit_rows(&world.control.state.metadata).unwrap();
}

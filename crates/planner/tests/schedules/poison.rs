//! Items that crash their workers: while they load, after they are ready, or only as copies.

use quorate_coordinator::{PoolChange, WorkCommand, WorkMove, audit_rows};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::LogTime;

use crate::promises::{all_run, set_policy, setup};
use crate::real::Real;
use crate::schedule::{Defect, Event, Setup};
use crate::standbys::{has_standbys, items, start};
use crate::world::World;

const LATE: Defect = Defect::CrashesAfter(3_000);
const IN_LOAD: Defect = Defect::CrashesAfter(0);

fn set_aside(world: &World<Real>) -> Vec<usize> {
    let pool = world.control.pool();
    pool.set_aside_work()
        .map(|item| world.control.items.binary_search(&item.work).unwrap())
        .collect()
}

#[test]
fn good_items_run_three_quarters_of_the_time_beside_late_poison() {
    let mut least: f64 = 100.0;
    for (workers, restart_ms) in [(3, 1_000), (3, 30_000), (10, 30_000)] {
        // Young items share the first crash, and so the count, with the poison.
        for (standbys, age_ms) in [(0, 10_000), (0, 100_000), (1, 10_000), (1, 100_000)] {
            let mut real = Real::new(FEATURE_LEVEL_MAX).with_standbys(standbys);
            real.prepares = standbys > 0;
            let mut world = World::new(
                real,
                Setup {
                    load_ms: 2_000,
                    restart_ms,
                    ..setup(workers, 30)
                },
            );
            world.run(age_ms);
            world.apply(Event::Put(1, LATE));
            world.run(75_000);
            let mut percent = 0.0;
            for _ in 0..3_000 {
                world.step();
                world.measure_waits();
                percent += world.running() / 30.0;
            }
            println!(
                "{workers} workers, restart after {restart_ms} ms, {standbys} standbys, age {age_ms} ms: \
                 {percent:.1}%, longest wait {} ms",
                world.longest_wait_ms
            );
            least = least.min(percent);

            let (count, _) = world.control.pool().most_crashed_work().unwrap();
            assert!(count >= 5 && items(&world)[30].crash_count() == count && set_aside(&world).is_empty());
            world.control.change(PoolChange::Delete("30".into()));
            assert!(world.within(35_000, all_run));
            assert!(world.within(200_000, World::is_balanced));
            audit_rows(&world.control.state.metadata).unwrap();
        }
    }
    assert!(least >= 75.0, "{least}");
}

#[test]
fn the_policy_sets_aside_only_the_poison_until_it_is_retried() {
    for (workers, standbys, age_ms) in [
        (1, 0, 100_000),
        (2, 1, 100_000),
        (3, 0, 1_000),
        (3, 1, 1_000),
        (5, 2, 30_000),
    ] {
        for is_strict in [false, true] {
            let case = format!("{workers} {standbys} {age_ms} {is_strict}");
            let mut world = start(
                Setup {
                    is_strict,
                    ..setup(workers, 30)
                },
                standbys,
            );
            set_policy(&mut world, |policy| policy.set_aside_after_crashes = Some(3));
            world.run(age_ms);
            world.apply(Event::Put(1, LATE));
            assert!(
                world.within(200_000, |world| !set_aside(world).is_empty()),
                "{case}"
            );
            let crashes = world.crashes;
            assert!((3..=10).contains(&crashes), "{case}: {crashes}");

            world.apply(Event::NewLeader);
            world.run(300_000);
            assert_eq!((set_aside(&world), world.crashes), (vec![30], crashes), "{case}");
            assert!(all_run(&world) && !world.is_served(30), "{case}");

            world.repair_items();
            world
                .control
                .change(PoolChange::Work(WorkCommand::Retry { collection: None }));
            assert!(world.within(500, |world| world.is_served(30)), "{case}");
            audit_rows(&world.control.state.metadata).unwrap();
        }
    }
}

#[test]
fn the_policy_does_not_wait_for_the_grace_of_items_that_cannot_tie() {
    let mut world = start(
        Setup {
            renames: true,
            ..setup(10, 10)
        },
        2,
    );
    set_policy(&mut world, |policy| policy.set_aside_after_crashes = Some(3));
    world.grace_ms = 60_000;
    world.run(100_000);
    // These have no ready standby, so they stay on a crashed worker for its whole grace.
    world.apply(Event::Put(10, Defect::Hangs));
    world.run(1_000);
    world.apply(Event::Spoil(0, LATE));
    world.run(25_000);
    assert_eq!(set_aside(&world), [0], "{} crashes", world.crashes);
    assert!(world.crashes <= 5, "{}", world.crashes);
}

#[test]
fn the_policy_spares_items_with_equal_counts_also_while_their_runs_last_one_by_one() {
    let mut world = start(
        Setup {
            loaders: 1,
            ..setup(1, 4)
        },
        0,
    );
    set_policy(&mut world, |policy| policy.set_aside_after_crashes = Some(3));
    for _ in 0..6 {
        world.apply(Event::Kill(0));
        world.run(3_000);
    }
    assert_eq!(world.control.pool().summary().most_crashes, 6);
    assert!(!world.within(20_000, |world| !set_aside(world).is_empty()));
}

#[test]
fn a_verdict_is_ignored_once_the_count_has_changed() {
    let mut world = start(setup(2, 1), 0);
    world.apply(Event::Kill(0));
    assert!(world.within(1_100, all_run));
    let (work, retry_at) = (world.control.items[0], LogTime(0));
    for (crashes, want) in [(2, vec![]), (1, vec![0])] {
        world.control.change(PoolChange::Work(WorkCommand::SetAside {
            work,
            crashes,
            retry_at,
        }));
        assert_eq!(set_aside(&world), want);
    }
}

#[test]
fn a_move_does_not_undo_a_verdict() {
    let mut world = start(setup(3, 1), 0);
    world.apply(Event::Kill(0));
    assert!(world.within(1_100, all_run));
    let (work, from) = (world.control.items[0], items(&world)[0].holder);
    let pool = world.control.pool();
    let other = pool
        .workers()
        .find(|worker| worker.session.is_some() && Some(worker.id) != from);
    let moves = vec![WorkMove {
        work,
        from,
        to: other.unwrap().id,
    }];
    let verdict = WorkCommand::SetAside {
        work,
        crashes: 1,
        retry_at: LogTime(u64::MAX / 2),
    };
    for command in [verdict, WorkCommand::Assign { moves }] {
        world.control.change(PoolChange::Work(command));
    }
    world.run(10_000);
    assert_eq!((set_aside(&world), world.is_served(0)), (vec![0], false));
}

#[test]
fn items_that_crash_workers_while_loading_are_set_aside_and_no_others() {
    for (workers, good, bad) in [(1, 16, 1), (2, 256, 1), (3, 30, 5), (5, 64, 1), (1, 16, 3)] {
        for (renames, is_strict, restart_ms) in
            [(false, false, 200), (true, false, 20_000), (true, true, 2_000)]
        {
            let setup = Setup {
                renames,
                is_strict,
                restart_ms,
                ..setup(workers, good)
            };
            let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
            world.apply(Event::Put(bad, IN_LOAD));
            let is_found = |world: &World<Real>| {
                let found = set_aside(world);
                assert!(found.iter().all(|item| *item >= good), "{setup:?}");
                found.len() == bad
            };
            while !world.within(7_000, is_found) {
                assert!(
                    world.crashes <= 12 * bad && world.now < 1_000_000,
                    "{bad} {setup:?}"
                );
                world.apply(Event::NewLeader);
            }
            world.run(600_000);
            let crashes = world.crashes;
            world.run(600_000);
            assert!(
                world.crashes <= crashes + 2 * bad,
                "{crashes} {} {setup:?}",
                world.crashes
            );
            assert!(world.within(30_000, all_run));
        }
    }
}

#[test]
fn an_item_that_crashes_while_it_loads_ends_at_most_ten_workers_in_375_seconds() {
    for workers in [3, 10] {
        for restart_ms in [1_000, 3_000, 10_000] {
            let setup = Setup {
                restart_ms,
                ..setup(workers, 30)
            };
            let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
            world.run(100_000);
            world.apply(Event::Put(1, IN_LOAD));
            world.run(375_000);
            println!("{setup:?}: {} crashes", world.crashes);
            assert!((1..=10).contains(&world.crashes));
        }
    }
}

#[test]
fn a_copy_that_crashes_workers_is_counted_and_backs_off_while_its_owner_serves() {
    for (standbys, is_repaired) in [(0, false), (0, true), (1, false), (1, true)] {
        let mut world = start(setup(3 + standbys, 12), standbys);
        set_policy(&mut world, |policy| policy.set_aside_after_crashes = Some(2));
        world.run(100_000);
        world.spoil_loads(0, IN_LOAD);
        set_policy(&mut world, |policy| policy.standbys = Some(standbys as u64 + 1));
        world.run(300_000);
        assert!((3..=5).contains(&world.crashes), "{}", world.crashes);
        assert!(world.is_served(0) && set_aside(&world).is_empty());
        assert_eq!(items(&world)[0].crash_count() as usize, world.crashes);

        world.repair_items();
        if is_repaired {
            assert!(world.within(400_000, has_standbys(12 * (standbys + 1))));
        } else {
            set_policy(&mut world, |policy| policy.standbys = Some(standbys as u64));
            world.run(1_800_000);
        }
        assert_eq!(world.control.pool().summary().most_crashes, 0);
    }
}

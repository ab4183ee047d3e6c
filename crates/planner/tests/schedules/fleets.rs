//! Large pools, and a leader that is idle, paused or busy with other pools.

use quorate_coordinator::{CoordinatorCommand, PoolChange};
use quorate_planner::{Limits, Plan, PlannerState, PoolPlanner, plan};
use quorate_state::feature::FEATURE_LEVEL_MAX;

use crate::control::Control;
use crate::promises::{all_run, setup};
use crate::real::Real;
use crate::schedule::{Defect, Event, Setup};
use crate::standbys::{has_standbys, items, slow, start};
use crate::world::World;

#[test]
fn the_planner_does_not_run_while_nothing_changes() {
    for (count, standbys) in [(30, 0), (7, 0), (7, 1)] {
        let mut world = start(setup(3, count), standbys);
        world.run(10_000);
        let runs = world.control.runs;
        world.run(120_000);
        assert_eq!(world.control.runs, runs, "{count} {standbys}");
        let state = &world.control.state;
        let outside_pools = plan(
            state,
            state.log_time(),
            &mut PlannerState::default(),
            &Limits::default(),
        );
        assert_eq!(outside_pools.next_run_at, None);
    }
}

#[test]
fn a_pause_of_the_leader_counts_against_no_load_copy_or_stop() {
    for prepares in [false, true] {
        // The pause begins during the target's load, or before the owner has stopped.
        for (frozen, delay_ms) in [(1, 1_000), (0, 0)] {
            let mut real = Real::new(FEATURE_LEVEL_MAX);
            real.prepares = prepares;
            let mut world = World::new(real, slow(1, 2));
            world.control.log = Some(Vec::new());
            world.apply(Event::Start(None));
            world.run(delay_ms);
            world.set_frozen(frozen, true);
            world.run(6_000);
            for _ in 0..3 {
                world.now += 600_000;
                world.run(300);
            }
            world.set_frozen(frozen, false);
            assert!(world.within(6_000, World::is_balanced), "{prepares} {frozen}");
            assert!(world.control.log.unwrap().is_empty(), "{prepares} {frozen}");
        }
    }
}

#[test]
fn a_leader_that_is_always_slow_still_finds_a_hang() {
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup(1, 2));
    world.apply(Event::Start(None));
    world.apply(Event::Set(1, Some(Defect::Hangs)));
    assert!(!world.within(1_000, all_run));
    assert!((0..200).any(|_| {
        world.now += 2_000;
        world.within(100, all_run)
    }));
}

#[test]
fn an_item_without_an_owner_does_not_wait_for_the_moves_of_another_pool() {
    let mut real = World::new(Real::new(FEATURE_LEVEL_MAX), setup(1, 4)).control;
    let session = real.join("w1", false);
    let worker = real.pool().session(session.into()).unwrap().worker;
    let put = PoolChange::Put {
        key: "0".into(),
        payload: Default::default(),
        weight: 1,
    };
    for change in [
        put,
        PoolChange::Join {
            worker,
            ttl_ms: 10_000,
            stopped: None,
        },
    ] {
        real.apply(&CoordinatorCommand::Pool(change.in_pool("q")));
    }
    let limits = Limits {
        moves_per_plan: 1,
        ..Limits::default()
    };
    let mut plan = Plan::default();
    PoolPlanner::default().extend(&mut plan, &real.state, real.state.log_time(), &limits);
    assert_eq!((plan.moves, plan.placed), (2, 1));
}

#[test]
fn the_loss_of_a_third_takes_a_few_runs() {
    let mut world = start(
        Setup {
            restart_ms: 60_000,
            ..setup(150, 300)
        },
        0,
    );
    (0..50).for_each(|index| world.apply(Event::Kill(index)));
    world.run(900);
    let runs = world.control.runs;
    assert!(world.within(2_000, all_run));
    assert!(world.control.runs - runs <= 5, "{}", world.control.runs - runs);
    assert_eq!(world.counts()[50..], [3; 100]);
}

#[test]
fn standbys_in_a_large_pool_are_spread_and_keep_their_places() {
    let mut world = start(
        Setup {
            restart_ms: 60_000,
            ..setup(100, 1_000)
        },
        1,
    );
    assert!(world.standbys().iter().all(|count| (1..25).contains(count)));
    let (before, lost) = (items(&world), 10 + world.standbys()[0]);
    world.apply(Event::NewLeader);
    world.apply(Event::Kill(0));
    world.run(20_000);
    assert!(has_standbys(1_000)(&world));
    let after = items(&world);
    let changed = before
        .iter()
        .zip(&after)
        .filter(|(old, new)| old.copies != new.copies)
        .count();
    assert!((lost..2 * lost).contains(&changed), "{changed} {lost}");
}

#[test]
fn standbys_in_a_large_pool_find_the_only_worker_in_another_zone() {
    let mut real = Real::new(FEATURE_LEVEL_MAX).with_standbys(1);
    real.zones = vec!["a"; 100];
    real.zones[99] = "b";
    let mut world = World::new(real, setup(100, 30));
    assert!(world.within(5_000, has_standbys(30)));
    assert_eq!(world.standbys()[99], 30);
}

/// A pool whose only worker has left, and whose items load in half a second.
fn without_workers(count: usize) -> World<Real> {
    let setup = Setup {
        load_ms: 500,
        restart_ms: 600_000,
        ..setup(1, count)
    };
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
    world.apply(Event::Kill(0));
    world.run(5_000);
    world
}

#[test]
fn the_first_worker_of_a_fleet_starts_the_pool_and_shares_it_with_the_later_ones() {
    let mut world = without_workers(1_000);
    for _ in 0..25 {
        world.apply(Event::Start(None));
        world.run(200);
    }
    assert!(world.within(60_000, |world| {
        let counts = world.counts();
        all_run(world) && counts[1..].iter().all(|count| (35..=45).contains(count))
    }));
}

#[test]
fn replacements_get_items_while_other_workers_keep_dying() {
    let mut world = start(
        Setup {
            renames: true,
            ..setup(30, 300)
        },
        0,
    );
    world.run(92_000);
    (0..7).for_each(|index| world.apply(Event::Kill(index)));
    for index in 7..11 {
        world.run(40_000);
        world.apply(Event::Kill(index));
    }
    world.run(5_000);
    assert!(
        world.counts()[..7].iter().all(|count| *count >= 5),
        "{:?}",
        world.counts()
    );
}

#[test]
fn a_new_worker_gets_a_part_of_each_group_of_neighbouring_items() {
    // With the larger groups, the items of one worker fill several of the balancer's batches.
    for (group_size, prepares) in [(60, false), (60, true), (300, false), (300, true)] {
        let mut real = Real::new(FEATURE_LEVEL_MAX);
        real.prepares = prepares;
        let mut world = World::new(real, setup(3, 8 * group_size));
        assert!(world.within(60_000, World::is_balanced));
        world.apply(Event::Start(None));
        assert!(world.within(120_000, |world| world.counts().len() == 4 && world.is_balanced()));
        let share = |group: usize| {
            let items = group * group_size..(group + 1) * group_size;
            items.filter(|item| world.owner(*item) == Some(3)).count()
        };
        let shares = Vec::from_iter((0..8).map(share));
        let fair = group_size / 12..=group_size / 2;
        assert!(
            shares.iter().all(|share| fair.contains(share)),
            "{prepares} {shares:?}"
        );
    }
}

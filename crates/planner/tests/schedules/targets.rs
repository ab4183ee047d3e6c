//! The random schedules of faults, while a program keeps changing targets.
//!
//! `Real` asserts that no item starts off its target, and `World` that none has two owners.

use quorate_coordinator::{POOL_WORKER_KIND, PoolChange, WorkCommand, audit_rows};
use quorate_state::feature::FEATURE_LEVEL_MAX;

use crate::control::Control;
use crate::real::Real;
use crate::schedule::{Event, KINDS, Random, Schedule, Setup};
use crate::standbys::{run_without_reload, slow, start};
use crate::world::World;
use crate::{REPAIR_MS, SHORT_RUN_ITEMS_MAX, chosen_seeds};

fn run(seed: u64) {
    let (schedule, mut random) = (Schedule::new(seed, SHORT_RUN_ITEMS_MAX), Random(!seed));
    let real = match random.below(3) {
        0 => Real::new(FEATURE_LEVEL_MAX),
        kind => Real::new(FEATURE_LEVEL_MAX).with_standbys(kind as u64 - 1),
    };
    let setup = Setup {
        is_strict: random.below(3) > 0,
        renames: false,
        ..schedule.setup
    };
    println!("seed {seed}: {:?} {setup:?}", schedule.kind);
    let mut world = World::new(real, setup);
    let (start, calm_steps) = (world.now, [2, 10, 50][random.below(3)]);
    for (at, event) in schedule.events {
        while world.now < start + at {
            if random.below(calm_steps) == 0 {
                // The last name has no worker.
                let name = format!("w{}", random.below(setup.workers + 1));
                let target = [None, Some(""), Some(&*name), Some(&*name), Some(&*name)][random.below(5)];
                world.control.set_target(random.below(setup.items), target);
            }
            world.step();
        }
        // Two workers of one name never let a target settle.
        if !matches!(event, Event::Start(Some(_))) {
            world.apply(event);
        }
        audit_rows(&world.control.state.metadata).unwrap();
    }

    let places = Vec::from_iter((0..setup.items).map(|_| random.below(setup.workers)));
    for (item, worker) in places.iter().enumerate() {
        world.control.set_target(item, Some(&format!("w{worker}")));
    }
    world.repair_items();
    world
        .control
        .change(PoolChange::Work(WorkCommand::Retry { collection: None }));
    let have_arrived =
        |world: &World<Real>| (0..setup.items).all(|item| world.owner(item) == Some(places[item]));
    assert!(world.within(REPAIR_MS, have_arrived), "seed {seed}");
    audit_rows(&world.control.state.metadata).unwrap();
}

#[test]
fn random_schedules_start_items_only_at_their_targets() {
    chosen_seeds().unwrap_or(0..3 * KINDS.len() as u64).for_each(run);
}

#[test]
fn all_items_move_at_once_and_without_a_pause_if_their_target_prepares() {
    let mut world = start(slow(3, 30), 0);
    (0..30).for_each(|item| world.control.set_target(item, Some("w2")));
    run_without_reload(&mut world, 12_000);
    assert_eq!(world.counts(), [0, 0, 30]);
    run_without_reload(&mut world, 60_000);
    assert_eq!(world.counts(), [0, 0, 30], "balancing leaves them alone");

    (0..30).for_each(|item| world.control.set_target(item, None));
    assert!(world.within(120_000, World::is_balanced));
}

#[test]
fn an_item_stays_with_its_owner_until_its_target_joins() {
    let mut world = start(slow(2, 1), 1);
    let (owner, token) = (world.owner(0), world.token(0));
    world.control.set_target(0, Some("w2"));
    world.run(60_000);
    assert_eq!((world.owner(0), world.token(0)), (owner, token));
    assert_eq!(world.standbys(), [0, 0]);
    world.apply(Event::Start(None));
    run_without_reload(&mut world, 8_000);
    assert_eq!(world.owner(0), Some(2));
}

#[test]
fn a_restarted_worker_does_not_inherit_an_item_that_has_another_target() {
    let setup = Setup {
        is_strict: false,
        restart_ms: 200,
        ..slow(1, 1)
    };
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
    world.control.set_target(0, Some("absent"));
    world.run(1_000);
    world.apply(Event::Kill(0));
    assert!(!world.within(60_000, |world| world.is_served(0)));
}

#[test]
fn a_crash_is_counted_although_the_program_sets_a_new_target_first() {
    for target in ["w1", ""] {
        let mut world = World::new(
            Real::new(FEATURE_LEVEL_MAX),
            Setup {
                is_strict: false,
                ..slow(2, 1)
            },
        );
        let (pool, work) = (world.control.pool(), world.control.items[0]);
        let owner = pool.session_of(POOL_WORKER_KIND, "w0").unwrap();
        assert_eq!(world.owner(0), Some(0));
        world.control.expire(owner.id.0);
        world.control.set_target(0, Some(target));
        world.step();
        let item = world.control.pool().work_state(work).unwrap();
        assert_eq!(item.crash_count(), 1, "{target:?}");
    }
}

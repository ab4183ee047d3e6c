//! What prepared copies promise, with loads that take 5 s.

use quorate_coordinator::{PoolChange, WorkCommand, WorkMove, WorkState, audit_rows};
use quorate_state::feature::FEATURE_LEVEL_MAX;

use crate::control::TTL_MS;
use crate::promises::{all_run, set_policy, setup};
use crate::real::Real;
use crate::schedule::{Defect, Event, Setup};
use crate::world::World;

pub(crate) fn slow(workers: usize, items: usize) -> Setup {
    Setup {
        load_ms: 5_000,
        ..setup(workers, items)
    }
}

pub(crate) fn has_standbys(count: usize) -> impl Fn(&World<Real>) -> bool {
    move |world| all_run(world) && world.standbys().iter().sum::<usize>() == count
}

pub(crate) fn start(setup: Setup, standbys: usize) -> World<Real> {
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX).with_standbys(standbys as u64), setup);
    assert!(world.within(30_000, has_standbys(standbys * setup.items)));
    world
}

pub(crate) fn items(world: &World<Real>) -> Vec<WorkState> {
    let pool = world.control.pool();
    world
        .control
        .items
        .iter()
        .filter_map(|work| pool.work_state(*work))
        .collect()
}

/// Runs for a time in which no item may wait for a load.
#[track_caller]
pub(crate) fn run_without_reload(world: &mut World<Real>, ms: u64) {
    let mut served_at = vec![world.now; world.control.items.len()];
    world.within(ms, |world| {
        for (item, at) in served_at.iter_mut().enumerate() {
            *at = if world.is_served(item) { world.now } else { *at };
            assert!(world.now - *at <= 200, "item {item} at {}", world.now);
        }
        false
    });
}

#[test]
fn a_dead_owner_is_replaced_at_once_by_all_others_and_new_standbys_follow() {
    for (workers, count, restart_ms) in [(5, 200, 60_000), (5, 200, 200), (2, 1, 2_000)] {
        let mut world = start(
            Setup {
                restart_ms,
                ..slow(workers, count)
            },
            1,
        );
        world.apply(Event::Kill(0));
        assert!(!all_run(&world) && world.within(100, all_run));
        assert!(
            count == 1 || world.counts()[1..].iter().all(|count| (43..60).contains(count)),
            "{:?}",
            world.counts()
        );
        run_without_reload(&mut world, 55_000);
        assert!(has_standbys(count)(&world));
    }
}

#[test]
fn a_strict_owner_keeps_its_ttl() {
    let mut world = start(
        Setup {
            is_strict: true,
            ..slow(3, 12)
        },
        1,
    );
    world.apply(Event::Kill(0));
    let before = items(&world);
    let moves = before
        .iter()
        .zip(&world.control.items)
        .map(|(item, work)| WorkMove {
            work: *work,
            from: item.holder,
            to: item.copies[0].worker,
        });
    let moves = moves.collect();
    world
        .control
        .change(PoolChange::Work(WorkCommand::Promote { moves }));
    assert_eq!(items(&world), before);
    assert!(!world.within(TTL_MS - 100, all_run) && world.within(200, all_run));
}

#[test]
fn the_last_worker_takes_over_the_items_of_two_at_once() {
    let mut world = start(slow(3, 12), 2);
    (0..2).for_each(|index| world.apply(Event::Kill(index)));
    assert!(world.within(100, all_run));
    assert_eq!(world.counts(), [0, 0, 12]);
}

#[test]
fn a_rolling_restart_under_changing_leaders_waits_for_no_load() {
    for (standbys, is_strict) in [(0, false), (1, false), (2, true)] {
        let mut world = start(
            Setup {
                is_strict,
                ..slow(5, 50)
            },
            standbys,
        );
        for index in 0..5 {
            world.apply(Event::Deploy(index, None));
            run_without_reload(&mut world, 3_000);
            world.apply(Event::NewLeader);
            run_without_reload(&mut world, 25_000);
        }
        run_without_reload(&mut world, 40_000);
        assert!(world.is_balanced() && has_standbys(50 * standbys)(&world));
        let before = items(&world);
        world.apply(Event::NewLeader);
        world.run(70_000);
        assert_eq!(items(&world), before);
    }
}

#[test]
fn standbys_are_in_other_zones() {
    for zones in [vec!["a", "b", "c"], vec!["a", "a", "b"]] {
        let mut real = Real::new(FEATURE_LEVEL_MAX).with_standbys(2);
        real.zones.clone_from(&zones);
        let mut world = World::new(real, slow(6, 30));
        assert!(world.within(20_000, has_standbys(60)));
        let pool = world.control.pool();
        let zone = |id| {
            pool.session(pool.worker(id).unwrap().session.unwrap())
                .unwrap()
                .worker
                .zone
        };
        for item in items(&world) {
            let [own, first, second] =
                [item.holder.unwrap(), item.copies[0].worker, item.copies[1].worker].map(zone);
            assert!(own != first && own != second && (first != second) == zones.contains(&"c"));
        }
    }
}

#[test]
fn owners_come_before_standbys() {
    let mut world = start(
        Setup {
            restart_ms: 60_000,
            ..slow(3, 30)
        },
        1,
    );
    set_policy(&mut world, |policy| policy.max_items_per_worker = Some(15));
    world.run(10_000);
    assert_eq!(world.standbys(), [5; 3]);
    world.apply(Event::Kill(0));
    assert!(world.within(7_000, has_standbys(0)));
}

#[test]
fn a_worker_that_cannot_prepare_stops_no_item_and_costs_no_standby() {
    for defect in [Defect::FailsAtOnce, Defect::Hangs, Defect::CrashesAfter(0)] {
        let mut world = start(slow(2, 12), 1);
        world.apply(Event::Start(None));
        world.apply(Event::Set(2, Some(defect)));
        assert!(
            !world.within(200_000, |world| !has_standbys(12)(world)),
            "{defect:?}"
        );
        world.apply(Event::Set(2, None));
        assert!(world.within(400_000, World::is_balanced), "{defect:?}");
    }
}

#[test]
fn copies_end_with_their_payload_their_item_and_the_policy() {
    let mut world = start(slow(2, 4), 1);
    let (key, payload, weight) = ("0".into(), "new".into(), 1);
    world.control.change(PoolChange::Put { key, payload, weight });
    assert!(!world.within(5_000, all_run), "an old copy was promoted");
    assert!(world.within(6_000, has_standbys(4)));
    world.control.change(PoolChange::Delete("1".into()));
    assert_eq!(world.control.pool().summary().standbys, 3);
    set_policy(&mut world, |policy| policy.standbys = Some(0));
    world.run(500);
    assert_eq!(world.standbys(), [0, 0]);
    audit_rows(&world.control.state.metadata).unwrap();
}

#[test]
fn copies_need_a_worker_that_prepares() {
    let mut real = Real::new(FEATURE_LEVEL_MAX).with_standbys(1);
    real.prepares = false;
    let mut world = World::new(real, slow(1, 4));
    world.apply(Event::Start(None));
    assert!(!world.within(20_000, |world| {
        items(world).iter().any(|item| !item.copies.is_empty())
    }));
    assert!(world.is_balanced());
}

#[test]
fn a_standby_takes_over_from_the_failed_target_of_a_move() {
    let slow = Setup {
        load_ms: 5_000,
        ..setup(2, 6)
    };
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX).with_standbys(2), slow);
    world.run(20_000);
    world.apply(Event::Start(None));
    assert!(world.within(20_000, |world| !all_run(world)));
    world.apply(Event::Kill(2));
    assert!(world.within(2_500, all_run));
}

#[test]
fn a_target_that_begins_to_drain_at_any_step_of_a_move_causes_no_reload() {
    for (count, standbys, target) in [(1, 0, 1), (1, 0, 2), (6, 0, 1), (1, 1, 1), (6, 1, 2)] {
        for delay_ms in (0..600).chain(4_900..5_700).step_by(100) {
            let mut world = start(slow(3, count), standbys);
            world.apply(Event::Deploy(0, None));
            run_without_reload(&mut world, delay_ms);
            world.apply(Event::Deploy(target, None));
            run_without_reload(&mut world, 40_000);
            assert!(world.control.pool().workers().all(|worker| !worker.draining));
        }
    }
}

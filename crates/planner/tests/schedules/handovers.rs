//! A planned change stops nothing early, and a promotion is checked. Loads take 5 s.

use quorate_coordinator::{PoolChange, audit_rows};
use quorate_state::feature::FEATURE_LEVEL_MAX;

use crate::control::TTL_MS;
use crate::promises::{all_run, set_policy};
use crate::real::Real;
use crate::schedule::{Defect, Event, Setup};
use crate::standbys::{has_standbys, items, run_without_reload, slow, start};
use crate::world::{Takeover, World};

#[test]
fn a_drain_passes_over_a_frozen_standby() {
    let mut world = start(slow(3, 1), 1);
    let standby = world.standbys().iter().position(|count| *count == 1).unwrap();
    world.set_frozen(standby, true);
    world.apply(Event::Deploy(0, None));
    run_without_reload(&mut world, 500);
    world.apply(Event::NewLeader);
    run_without_reload(&mut world, 8_000);
    assert_eq!(world.owner(0), Some(3 - standby));
}

#[test]
fn a_drain_waits_for_its_only_standby_to_respond_again() {
    let mut world = start(slow(2, 1), 1);
    world.set_frozen(1, true);
    world.apply(Event::Deploy(0, None));
    run_without_reload(&mut world, 5_000);
    world.set_frozen(1, false);
    run_without_reload(&mut world, 2_000);
    assert_eq!(world.owner(0), Some(1));
}

/// Kills the owner, and returns the token of the standby that is promoted first. Only that one behaves as given.
fn promote(world: &mut World<Real>, takeover: Takeover) -> u64 {
    let old = world.token(0);
    (1..3).for_each(|index| world.set_takeover(index, takeover));
    world.apply(Event::Kill(0));
    assert!(world.within(TTL_MS + 100, |world| world.token(0) > old));
    (1..3).for_each(|index| world.set_takeover(index, Takeover::AtOnce));
    world.token(0)
}

#[test]
fn a_promoted_copy_that_hangs_after_taking_its_token_keeps_its_deadline() {
    let mut world = start(slow(3, 1), 2);
    world.spoil_loads(0, Defect::Hangs);
    let token = promote(&mut world, Takeover::AtOnce);
    world.run(10_000);
    assert_eq!((world.token(0), world.is_served(0)), (token, false));
}

#[test]
fn a_promoted_copy_that_hangs_gives_way_to_the_other_standby() {
    for is_strict in [false, true] {
        let mut world = start(
            Setup {
                is_strict,
                ..slow(3, 1)
            },
            2,
        );
        promote(&mut world, Takeover::Hangs);
        assert!(!world.within(2_900, all_run) && world.within(600, all_run));
        assert!(world.within(25_000, has_standbys(2)));
        audit_rows(&world.control.state.metadata).unwrap();
    }
}

#[test]
fn a_promoted_copy_that_catches_up_keeps_the_item_also_under_a_new_leader() {
    for has_new_leader in [false, true] {
        let mut world = start(slow(3, 1), 2);
        let token = promote(&mut world, Takeover::CatchesUp);
        if has_new_leader {
            world.apply(Event::NewLeader);
        }
        assert!(world.within(5_100, all_run));
        assert_eq!(world.token(0), token);
    }
}

#[test]
fn a_silent_copy_keeps_its_deadline_without_another_standby_or_on_an_older_worker() {
    for (standbys, hides_takeover) in [(1, false), (2, true)] {
        let mut real = Real::new(FEATURE_LEVEL_MAX).with_standbys(standbys);
        real.hides_takeover = hides_takeover;
        let mut world = World::new(real, slow(3, 1));
        world.run(10_000);
        let token = promote(&mut world, Takeover::Hangs);
        assert!(!world.within(29_000, |world| world.token(0) != token));
        assert!(world.within(10_000, all_run));
    }
}

fn with_prepared_updates(workers: usize, standbys: usize) -> World<Real> {
    let mut world = start(slow(workers, 20), standbys);
    set_policy(&mut world, |policy| policy.prepared_updates = Some(true));
    world
}

/// Returns a number above all earlier tokens and ids of copies.
fn put_all(world: &mut World<Real>, payload: &'static str) -> u64 {
    let copies = items(world)
        .into_iter()
        .flat_map(|item| item.copies)
        .map(|copy| copy.id);
    let newest = copies.chain((0..20).map(|item| world.token(item))).max().unwrap();
    for key in 0..20 {
        world.control.change(PoolChange::Put {
            key: key.to_string(),
            payload: payload.into(),
            weight: 1,
        });
    }
    newest + 1
}

fn outdated(world: &World<Real>) -> u64 {
    world.control.pool().summary().outdated
}

fn assert_updated(world: &World<Real>, first_new: u64) {
    for (index, item) in items(world).iter().enumerate() {
        assert!(
            item.promoted.unwrap_or(world.token(index)) >= first_new,
            "item {index} has an old payload"
        );
    }
    assert_eq!(outdated(world), 0);
    audit_rows(&world.control.state.metadata).unwrap();
}

#[test]
fn new_payloads_cause_no_reload_also_if_they_are_rolled_back_under_a_new_leader() {
    for standbys in [0, 1] {
        let mut world = with_prepared_updates(3, standbys);
        put_all(&mut world, "new");
        run_without_reload(&mut world, 3_000);
        let first_new = put_all(&mut world, "");
        run_without_reload(&mut world, 7_000);
        world.apply(Event::NewLeader);
        run_without_reload(&mut world, 80_000);
        assert_updated(&world, first_new);
        assert!(world.is_balanced() && has_standbys(20 * standbys)(&world));
    }
}

#[test]
fn a_crash_during_an_update_brings_no_old_payload_back() {
    let mut world = with_prepared_updates(3, 1);
    let first_new = put_all(&mut world, "new");
    world.apply(Event::Kill(0));
    world.run(60_000);
    assert_updated(&world, first_new);
}

#[test]
fn items_restart_within_the_budget_on_a_lone_worker_or_once_the_policy_is_off() {
    for (workers, stays_on) in [(1, true), (3, false)] {
        let mut world = with_prepared_updates(workers, 0);
        let first_new = put_all(&mut world, "new");
        set_policy(&mut world, |policy| policy.prepared_updates = Some(stays_on));
        assert!(!world.within(60_000, |world| world.running() < 0.9));
        assert_updated(&world, first_new);
    }
}

#[test]
fn a_payload_that_does_not_load_leaves_the_old_one_running_and_blames_no_worker() {
    let mut world = with_prepared_updates(3, 0);
    (0..5).for_each(|item| world.spoil_loads(item, Defect::FailsAtOnce));
    let first_new = put_all(&mut world, "new");
    run_without_reload(&mut world, 120_000);
    assert_eq!(
        (outdated(&world), world.control.pool().summary().sick_workers),
        (5, 0)
    );
    world.repair_items();
    run_without_reload(&mut world, 60_000);
    assert_updated(&world, first_new);
}

//! An item that crashes its worker after a different time in each run, and crashes that only look like that.

use quorate_state::feature::FEATURE_LEVEL_MAX;

use crate::promises::{all_run, setup};
use crate::real::Real;
use crate::schedule::{Event, Random, Setup};
use crate::world::World;

const POISON: usize = 0;
const HOUR_MS: u64 = 3_600_000;

fn start(setup: Setup, standbys: u64) -> World<Real> {
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX).with_standbys(standbys), setup);
    world.run(10_000);
    world
}

fn set_aside(world: &World<Real>) -> u64 {
    world.control.pool().summary().set_aside
}

/// Returns false if the poison does not start within five minutes.
fn crash_once(world: &mut World<Real>, random: &mut Random, longest_ms: usize) -> bool {
    if !world.within(300_000, |world| world.is_served(POISON)) {
        return false;
    }
    world.run(500 + random.below(longest_ms) as u64);
    if let Some(owner) = world.owner(POISON) {
        world.apply(Event::Kill(owner));
    }
    true
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn it_is_set_aside_whatever_the_names_and_the_leader() {
    let usual = setup(3, 15);
    for (setup, standbys, longest_ms) in [
        (usual, 0, 40_000),
        (usual, 0, 80_000),
        (usual, 1, 40_000),
        (setup(1, 8), 0, 40_000),
        (setup(2, 16), 0, 40_000),
        (setup(10, 50), 0, 40_000),
        (
            Setup {
                is_strict: true,
                renames: true,
                ..usual
            },
            0,
            40_000,
        ),
        (
            Setup {
                restart_ms: 20_000,
                ..usual
            },
            0,
            40_000,
        ),
    ] {
        let (mut world, mut random, mut crashes) = (start(setup, standbys), Random(0), 0);
        while crash_once(&mut world, &mut random, longest_ms) {
            crashes += 1;
            assert!(
                crashes <= 60 && world.now < HOUR_MS,
                "{setup:?} {standbys} {longest_ms}"
            );
            if crashes % 5 == 0 {
                world.run(2_000);
                world.apply(Event::NewLeader);
            }
        }
        assert_eq!(set_aside(&world), 1);
        assert!((1..setup.items).all(|item| world.is_served(item)));
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn a_repaired_item_starts_afresh() {
    let (mut world, mut random) = (start(setup(3, 15), 0), Random(0));
    while set_aside(&world) == 0 {
        assert!(crash_once(&mut world, &mut random, 40_000) && world.now < HOUR_MS);
        world.run(2_000);
    }
    assert!(world.within(200_000, |world| all_run(world) && set_aside(world) == 0));
    for _ in 0..8 {
        crash_once(&mut world, &mut random, 40_000);
        assert!(world.within(3_000, all_run));
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn an_unrelated_crash_does_not_undo_a_confirmed_verdict() {
    let (mut world, mut random) = (start(setup(2, 8), 0), Random(0));
    while crash_once(&mut world, &mut random, 40_000) {
        assert!(world.now < HOUR_MS);
    }
    world.apply(Event::Kill(0));
    assert!(world.within(HOUR_MS, |world| world.is_served(POISON)));
    crash_once(&mut world, &mut random, 40_000);
    assert!(!world.within(60_000, |world| set_aside(world) == 0));
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn several_among_few_workers_are_all_set_aside() {
    for (setup, count) in [
        (setup(3, 15), 2),
        (setup(3, 15), 3),
        (setup(2, 8), 2),
        (setup(1, 8), 2),
    ] {
        let (mut world, mut random, mut crashes) = (start(setup, 0), Random(0), 0);
        let mut runs = vec![(None, 0); count];
        while (count..setup.items).any(|item| !world.is_served(item)) || set_aside(&world) != count as u64 {
            assert!(crashes <= 40 * count && world.now < HOUR_MS, "{count} {setup:?}");
            world.run(500);
            for (item, (owner, crashes_at)) in runs.iter_mut().enumerate() {
                if *owner != world.owner(item) {
                    (*owner, *crashes_at) = (world.owner(item), world.now + random.below(40_000) as u64);
                }
                if let Some(victim) = owner.take_if(|_| world.now >= *crashes_at) {
                    world.apply(Event::Kill(victim));
                    crashes += 1;
                }
            }
        }
    }
}

/// Every item is in most of these crashes, but no worker outlives the others.
#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn workers_that_keep_dying_in_turn_cause_no_verdict() {
    for (workers, least) in [(1, 0.8), (2, 0.99), (3, 0.99)] {
        let (mut world, mut random) = (start(setup(workers, 8), 0), Random(0));
        let (mut running, mut seconds) = (0.0, 0.0);
        for round in 0..100 {
            for _ in 0..2 + random.below(40) {
                world.run(1_000);
                (running, seconds) = (running + world.running(), seconds + 1.0);
            }
            world.apply(Event::Kill(round % workers));
            world.within(3_000, all_run);
            assert_eq!(set_aside(&world), 0, "{workers} {round}");
        }
        assert!(running / seconds >= least, "{workers}: {}", running / seconds);
        assert!(world.within(if workers == 1 { 200_000 } else { 5_000 }, all_run));
    }
}

#[test]
#[ignore = "the search for poison; `tests/full pool-schedules` runs it"]
fn crashes_for_other_reasons_rarely_delay_an_item() {
    type Victim = fn(&mut Random) -> usize;
    let cases: [(&str, Setup, Victim); 3] = [
        ("random", setup(3, 6), |random| random.below(3)),
        (
            "one bad worker",
            Setup {
                renames: true,
                ..setup(3, 6)
            },
            |_| 0,
        ),
        ("random of two", setup(2, 8), |random| random.below(2)),
    ];
    for (name, setup, victim) in cases {
        let (mut world, mut random) = (start(setup, 0), Random(0));
        let mut late = 0;
        for _ in 0..60 {
            world.run(2_000 + random.below(40_000) as u64);
            world.apply(Event::Kill(victim(&mut random)));
            late += u32::from(!world.within(3_000, all_run));
        }
        assert!(late <= 2, "{name}: {late}");
    }
}

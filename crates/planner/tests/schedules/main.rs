//! Runs random schedules of faults on a pool, beside a planner without health logic and one that knows what is bad.
//!
//! `QUORATE_POOL_SCHEDULES=0..1000` selects the seeds. The default is a few small schedules.

#![allow(clippy::unwrap_used)]

mod baseline;
mod control;
mod drills;
mod fleets;
mod handovers;
mod poison;
mod promises;
mod real;
mod schedule;
mod standbys;
mod targets;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_coordinator::{PoolChange, WorkCommand};
use quorate_state::feature::FEATURE_LEVEL_MAX;

use baseline::Baseline;
use control::Control;
use real::Real;
use schedule::{KINDS, Kind, Schedule};
use world::World;

/// A few seeds cannot show a mean to one point, so the short run allows this many more.
const SHORT_RUN_SLACK: f64 = 3.0;
const SHORT_RUN_ITEMS_MAX: usize = 30;
/// These kinds are also checked for pools of exactly five workers.
const WORKER_KINDS: [Kind; 4] = [
    Kind::FailingWorker,
    Kind::HangingWorker,
    Kind::SlowWorker,
    Kind::CrashingWorker,
];

struct Outcome {
    seed: u64,
    schedule: Schedule,
    /// Ours, the baseline's and the oracle's.
    scores: [f64; 3],
    /// The longest wait of a good item: ours and the baseline's.
    waits_ms: [u64; 2],
    is_balanced: bool,
}

/// The percentage of the time in which good items run, from the first fault until 60 s after the last.
fn score<C: Control>(control: C, schedule: &Schedule) -> (f64, World<C>) {
    let mut world = World::new(control, schedule.setup);
    world.run(schedule.calm_ms);
    let (start, mut events) = (world.now, schedule.events.iter().peekable());
    let (mut sum, mut steps) = (0.0, 0.0);
    while world.now < start + schedule.events.last().unwrap().0 + 60_000 {
        while let Some((_, event)) = events.next_if(|(at, _)| start + at <= world.now) {
            world.apply(*event);
        }
        world.step();
        world.measure_waits();
        (sum, steps) = (sum + world.running(), steps + 1.0);
    }
    (100.0 * sum / steps, world)
}

/// A sick worker whose loads have hung waits up to ten minutes for its next trial, and then needs time to take its share.
const REPAIR_MS: u64 = 720_000;

fn run(seed: u64, items_max: usize, prepares: bool) -> Outcome {
    let schedule = Schedule::new(seed, items_max);
    let (mut real, standbys) = (Real::new(FEATURE_LEVEL_MAX), [1, 2, 1, 0, 1][seed as usize % 5]);
    if prepares {
        real = real.with_standbys(standbys);
    }
    let (ours, mut world) = score(real, &schedule);
    quorate_coordinator::audit_rows(&world.control.state.metadata).unwrap();
    world.repair_items();
    world
        .control
        .change(PoolChange::Work(WorkCommand::Retry { collection: None }));
    let is_balanced = world.within(REPAIR_MS, |world| {
        // Two workers with one name have no lasting session.
        let each = (standbys as usize).min(world.counts().len().saturating_sub(1));
        world.is_balanced()
            && (!prepares || world.standbys().iter().sum::<usize>() >= each * schedule.setup.items)
    });
    let (baseline, plain_world) = score(Baseline::new(false), &schedule);
    let (oracle, _) = score(Baseline::new(true), &schedule);
    Outcome {
        seed,
        schedule,
        scores: [ours, baseline, oracle],
        waits_ms: [world.longest_wait_ms, plain_world.longest_wait_ms],
        is_balanced,
    }
}

/// Prints the means of the chosen outcomes, and returns whether ours is at least `floor` of the baseline's.
fn passes(
    name: &str,
    outcomes: &[Outcome],
    choose: impl Fn(&Schedule) -> bool,
    floor: impl Fn(f64) -> f64,
) -> bool {
    let chosen: Vec<_> = outcomes
        .iter()
        .filter(|outcome| choose(&outcome.schedule))
        .collect();
    assert!(!chosen.is_empty(), "no seed has drawn {name}; run more seeds");
    let [ours, baseline, oracle] = [0, 1, 2]
        .map(|at| chosen.iter().map(|outcome| outcome.scores[at]).sum::<f64>() / chosen.len() as f64);
    let [our_wait, baseline_wait] =
        [0, 1].map(|at| chosen.iter().map(|outcome| outcome.waits_ms[at]).max().unwrap() / 1_000);
    let passes = ours >= floor(baseline);
    println!(
        "{name:24} {:5} {ours:6.1} {baseline:8.1} {oracle:6.1} {our_wait:10} s {baseline_wait:8} s {}",
        chosen.len(),
        if passes { "" } else { "FAILS" }
    );
    passes
}

#[test]
fn random_schedules_are_no_worse_than_without_health_logic() {
    compare(false, 2);
}

#[test]
fn random_schedules_with_copies_are_no_worse_either() {
    compare(true, 1);
}

/// In this seed, a worker fails its copies and is repaired, while two others keep replacing each other's session.
#[test]
fn a_repaired_worker_gets_copies_beside_one_that_keeps_crashing() {
    let outcome = run(556_457, usize::MAX, true);
    assert_eq!(outcome.schedule.kind, Kind::Mixed);
    assert!(outcome.is_balanced);
}

/// In this seed, a worker fails everything while items hang, and gets the longest delay of a trial.
#[test]
fn a_repaired_worker_gets_its_share_after_the_longest_delay() {
    assert!(run(261_939, usize::MAX, false).is_balanced);
}

/// The first seeds of each kind, and the first of each kind of sick worker among five.
fn short_run_seeds(per_kind: usize) -> BTreeSet<u64> {
    let mut seeds: BTreeSet<u64> = (0..).take(per_kind * KINDS.len()).collect();
    for kind in WORKER_KINDS {
        seeds.extend((0..1_000).find(|seed| {
            let schedule = Schedule::new(*seed, SHORT_RUN_ITEMS_MAX);
            (schedule.kind, schedule.setup.workers) == (kind, 5)
        }));
    }
    seeds
}

fn chosen_seeds() -> Option<Range<u64>> {
    let text = std::env::var_os("QUORATE_POOL_SCHEDULES")?;
    let (first, end) = text
        .to_str()
        .and_then(|text| text.split_once(".."))
        .expect("a range of seeds");
    Some(first.parse().unwrap()..end.parse().unwrap())
}

fn compare(prepares: bool, seeds_per_kind: usize) {
    let (seeds, items_max, slack) = match chosen_seeds() {
        None => (
            short_run_seeds(seeds_per_kind),
            SHORT_RUN_ITEMS_MAX,
            SHORT_RUN_SLACK,
        ),
        Some(seeds) => (seeds.collect(), usize::MAX, 0.0),
    };
    let mut outcomes: Vec<_> = seeds
        .into_iter()
        .map(|seed| run(seed, items_max, prepares))
        .collect();
    println!("{:24} seeds   ours baseline oracle longest wait baseline's", "");
    let mut is_good = true;
    for kind in KINDS {
        let least = if kind == Kind::FailingItems { 95.0 } else { 0.0 };
        is_good &= passes(
            &format!("{kind:?}"),
            &outcomes,
            |schedule| schedule.kind == kind,
            |baseline| (baseline - 1.0).max(least) - slack,
        );
    }
    for kind in WORKER_KINDS {
        is_good &= passes(
            &format!("{kind:?} of five"),
            &outcomes,
            |schedule| (schedule.kind, schedule.setup.workers) == (kind, 5),
            |_| 95.0 - slack,
        );
    }
    outcomes.sort_by(|a, b| (a.scores[0] - a.scores[1]).total_cmp(&(b.scores[0] - b.scores[1])));
    for Outcome {
        seed,
        schedule,
        scores,
        ..
    } in outcomes.iter().take(5)
    {
        let first: Vec<_> = schedule.events.iter().take(3).collect();
        println!(
            "seed {seed}: {scores:.1?} {:?} {:?} {first:?}",
            schedule.kind, schedule.setup
        );
    }
    let unbalanced: Vec<_> = outcomes
        .iter()
        .filter(|outcome| !outcome.is_balanced)
        .map(|outcome| outcome.seed)
        .collect();
    assert!(
        unbalanced.is_empty(),
        "these seeds do not end balanced: {unbalanced:?}"
    );
    assert!(is_good, "a mean is too low");
}

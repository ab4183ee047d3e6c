//! Each promise of docs/internals/placement.md by itself, with tighter bounds than a mean can give.

use quorate_coordinator::{POOL_KIND, PolicySettings, PoolChange};
use quorate_state::feature::{FEATURE_LEVEL_MAX, LASTING_RUNS, POOLS, QUICK_RETRIES};

use crate::real::Real;
use crate::schedule::{Defect, Event, Setup};
use crate::world::World;

pub(crate) fn setup(workers: usize, items: usize) -> Setup {
    Setup {
        workers,
        items,
        is_strict: false,
        renames: false,
        reports_progress: false,
        load_ms: 100,
        loaders: usize::MAX,
        restart_ms: 2_000,
    }
}

fn start(setup: Setup) -> World<Real> {
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
    world.run(10_000);
    world
}

pub(crate) fn all_run(world: &World<Real>) -> bool {
    world.running() == 1.0
}

pub(crate) fn set_policy(world: &mut World<Real>, change: impl Fn(&mut PolicySettings)) {
    let mut settings = PolicySettings::default();
    change(&mut settings);
    world.control.change(PoolChange::SetPolicy(settings));
}

#[test]
fn bad_items_are_set_aside_and_delay_no_failover() {
    let mut world = start(setup(3, 30));
    world.apply(Event::Put(100, Defect::FailsAtOnce));
    world.run(10_000);
    let summary = world.control.pool().summary();
    assert_eq!((summary.set_aside, summary.sick_workers), (100, 0));
    world.apply(Event::Kill(0));
    assert!(world.within(1_500, all_run));
    world.repair_items();
    assert!(world.within(6_000, |world| world.control.pool().summary().set_aside == 0));
}

#[test]
fn a_worker_that_keeps_crashing_gets_only_trials_under_any_name_and_leader() {
    for (renames, delay_ms) in [(false, 2_000), (true, 2_000), (false, 20_000), (true, 20_000)] {
        let mut world = start(Setup {
            renames,
            is_strict: true,
            restart_ms: 200,
            ..setup(4, 60)
        });
        world.apply(Event::Set(0, Some(Defect::CrashesAfter(delay_ms))));
        world.run(100_000);
        for _ in 0..10 {
            world.apply(Event::NewLeader);
            assert!(
                !world.within(20_000, |world| world.counts()[0] > 1),
                "{renames} {delay_ms}"
            );
        }
        assert_eq!(world.control.pool().summary().set_aside, 0);
        world.apply(Event::Set(0, None));
        assert!(world.within(400_000, World::is_balanced));
    }
}

#[test]
fn moves_keep_to_the_budget_under_changing_leaders() {
    for (percent, most) in [(0, 10), (1, 1), (25, 25)] {
        let mut world = start(Setup {
            load_ms: 1_000,
            loaders: 4,
            ..setup(1, 100)
        });
        set_policy(&mut world, |policy| policy.move_budget_percent = Some(percent));
        world.apply(Event::Start(None));
        let mut stopped = 0;
        while !world.within(700, |world| {
            stopped = stopped.max(100 - world.counts().iter().sum::<usize>());
            world.is_balanced()
        }) {
            assert!(world.now < 200_000);
            world.apply(Event::NewLeader);
        }
        assert_eq!(stopped, most);
    }
}

#[test]
fn a_stuck_move_is_undone_at_the_deadline_of_the_policy() {
    for (deadline_ms, trial_ms) in [(0, 10_000), (6_000, 2_000), (300_000, 100_000)] {
        let mut world = start(setup(1, 6));
        set_policy(&mut world, |policy| policy.load_deadline_ms = Some(deadline_ms));
        world.apply(Event::Start(None));
        world.apply(Event::Set(1, Some(Defect::Hangs)));
        assert!(!world.within(trial_ms, all_run) && world.within(2_500, all_run));
        world.apply(Event::Start(None));
        assert!(world.within(3_000, |world| world.counts() == [3, 0, 3]));
    }
}

#[test]
fn a_full_worker_gets_no_more_items() {
    let mut world = start(Setup {
        restart_ms: 20_000,
        ..setup(3, 30)
    });
    set_policy(&mut world, |policy| policy.max_items_per_worker = Some(12));
    world.apply(Event::Kill(0));
    world.run(10_000);
    assert_eq!(world.counts(), [0, 12, 12]);
    assert!(world.within(20_000, World::is_balanced));
}

#[test]
fn a_wrong_verdict_costs_five_seconds_if_the_kills_come_before_the_item_is_ready() {
    for age_ms in [0, 100_000] {
        let mut world = start(Setup {
            load_ms: 1_000,
            ..setup(3, 15)
        });
        world.run(age_ms);
        let holder = |world: &World<Real>| {
            let pool = world.control.pool();
            let worker = pool.worker(pool.work_state(world.control.items[0])?.holder?)?;
            pool.session(worker.session?)?.worker.name[1..].parse().ok()
        };
        let is_set_aside = |world: &World<Real>| world.control.pool().summary().set_aside == 1;
        while !is_set_aside(&world) {
            assert!(world.now < age_ms + 60_000);
            let (victim, token) = (holder(&world).unwrap(), world.token(0));
            world.apply(Event::Kill(victim));
            assert!(world.within(10_000, |world| { is_set_aside(world) || world.token(0) > token }));
        }
        assert!(world.within(6_500, all_run), "{age_ms}");
    }
}

#[test]
fn everything_runs_within_seconds_after_an_outage() {
    for defect in [
        Defect::FailsAtOnce,
        Defect::FailsAfter(3_000),
        Defect::CrashesAfter(0),
        Defect::CrashesAfter(3_000),
    ] {
        let mut world = start(setup(3, 15));
        (0..3).for_each(|index| world.apply(Event::Set(index, Some(defect))));
        let has_verdict = world.within(200_000, |world| {
            let summary = world.control.pool().summary();
            summary.set_aside + summary.sick_workers > 0
        });
        (0..3).for_each(|index| world.apply(Event::Set(index, None)));
        assert!(
            !has_verdict && world.within(12_000, all_run),
            "{defect:?} {has_verdict}"
        );
    }
}

#[test]
fn workers_that_return_later_share_the_queue_of_the_first() {
    let mut world = start(Setup {
        loaders: 1,
        load_ms: 1_000,
        restart_ms: 600_000,
        ..setup(5, 100)
    });
    (0..5).for_each(|index| world.apply(Event::Kill(index)));
    world.run(5_000);
    world.apply(Event::Start(None));
    world.run(1_000);
    (0..4).for_each(|_| world.apply(Event::Start(None)));
    // One worker alone needs 100 s, and five need 20.
    assert!(world.within(25_000, all_run), "{:?}", world.counts());
}

#[test]
fn a_long_outage_of_crashes_does_not_lengthen_the_recovery() {
    for (workers, items, delay_ms) in [
        (1, 1, 0),
        (3, 3, 0),
        (20, 4, 0),
        (20, 4, 30_000),
        (3, 15, 0),
        (3, 15, 3_000),
    ] {
        let mut world = start(setup(workers, items));
        (0..workers).for_each(|index| world.apply(Event::Set(index, Some(Defect::CrashesAfter(delay_ms)))));
        let has_verdict = world.within(600_000, |world| world.control.pool().summary().set_aside > 0);
        assert!(!has_verdict, "{workers} {items} {delay_ms}");
        assert!(world.within(60_000, |world| !all_run(world)));
        (0..workers).for_each(|index| world.apply(Event::Set(index, None)));
        assert!(world.within(12_000, all_run), "{workers} {items} {delay_ms}");
    }
}

/// Some items load before each crash, so those in the queue behind them look like its cause.
#[test]
fn a_long_outage_of_crashes_does_not_hold_back_the_items_that_queue() {
    for (workers, items, load_ms, restart_ms) in [(1, 16, 400, 200), (3, 15, 1_000, 5_000)] {
        for (is_strict, renames) in [(false, false), (false, true), (true, false), (true, true)] {
            let setup = Setup {
                is_strict,
                renames,
                load_ms,
                loaders: 4,
                restart_ms,
                ..setup(workers, items)
            };
            let mut world = start(setup);
            (0..workers).for_each(|index| world.apply(Event::Set(index, Some(Defect::CrashesAfter(500)))));
            world.run(600_000);
            (0..workers).for_each(|index| world.apply(Event::Set(index, None)));
            assert!(world.within(45_000, all_run), "{setup:?}");
        }
    }
}

#[test]
fn an_item_that_fails_after_it_was_ready_is_retried_within_a_second_also_in_a_long_outage() {
    let longest_wait_ms = |level| {
        let mut world = World::new(Real::new(level), setup(3, 15));
        (0..3).for_each(|index| world.apply(Event::Set(index, Some(Defect::FailsAfter(3_000)))));
        for _ in 0..2_000 {
            world.step();
            world.measure_waits();
        }
        world.longest_wait_ms
    };
    assert_eq!(longest_wait_ms(QUICK_RETRIES), 1_100);
    assert_eq!(
        longest_wait_ms(QUICK_RETRIES - 1),
        4_100,
        "an older log replays as before"
    );
}

#[test]
fn each_transition_is_logged_once_with_its_reason() {
    let mut world = start(setup(3, 60));
    world.control.log = Some(Vec::new());
    world.apply(Event::Kill(0));
    world.run(30_000);
    let crash = world.control.log.replace(Vec::new()).unwrap();
    let lines = crash
        .iter()
        .filter(|line| line.reason == "the worker has lost its session");
    assert_eq!(
        Vec::from_iter(lines.map(|line| (line.count, line.subjects.len()))),
        [(1, 1), (20, 8)]
    );
    let mut states_of = |subject: &str, event| {
        world.apply(event);
        world.run(60_000);
        world.repair_items();
        world.apply(Event::Set(1, None));
        world.run(90_000);
        let mut log = world.control.log.replace(Vec::new()).unwrap();
        log.retain(|line| line.subjects.iter().any(|named| named == subject));
        Vec::from_iter(log.iter().map(|line| line.state))
    };
    assert_eq!(
        states_of("worker w1", Event::Set(1, Some(Defect::FailsAtOnce))),
        ["failing", "suspect", "sick", "healthy"]
    );
    assert_eq!(
        states_of("item 60", Event::Put(1, Defect::FailsAtOnce)),
        ["failing", "set aside", "good"]
    );
}

#[test]
fn heavy_items_are_separated() {
    let mut world = start(setup(1, 12));
    for key in ["10", "11"] {
        world.control.change(PoolChange::Put {
            key: key.into(),
            payload: Default::default(),
            weight: 1_000,
        });
    }
    world.apply(Event::Start(None));
    world.run(20_000);
    assert!(
        world
            .control
            .pool()
            .workers()
            .all(|worker| worker.load(POOL_KIND).weight >= 1_000)
    );
}

#[test]
fn work_is_placed_before_during_and_after_an_upgrade() {
    // The planner limits the moves to a crashing worker only where the state records moves.
    for (level, defect) in [
        (POOLS, Defect::FailsAtOnce),
        (POOLS, Defect::Hangs),
        (LASTING_RUNS, Defect::CrashesAfter(0)),
    ] {
        let mut world = World::new(Real::new(level), setup(3, 30));
        for event in [
            Event::Put(1, Defect::FailsAtOnce),
            Event::Set(0, Some(defect)),
            Event::Kill(0),
            Event::Start(None),
            Event::Deploy(1, None),
        ] {
            world.apply(event);
        }
        assert!(
            world.within(120_000, |world| all_run(world)
                && world.counts()[1..].iter().all(|count| *count >= 9)),
            "{defect:?} {:?}",
            world.counts()
        );
        world.control.state.raise_feature_level(FEATURE_LEVEL_MAX);
        world.run(20_000);
        world.apply(Event::Set(0, None));
        world.repair_items();
        assert!(
            world.within(300_000, |world| world.is_balanced()
                && world.counts().iter().sum::<usize>() == 31),
            "{defect:?}"
        );
        quorate_coordinator::audit_rows(&world.control.state.metadata).unwrap();
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "a measurement"]
fn cost_of_a_start_a_failover_and_a_return() {
    let cpu_ms = || {
        std::fs::read_to_string("/proc/thread-self/schedstat")
            .unwrap()
            .split(' ')
            .next()
            .unwrap()
            .parse::<u64>()
            .unwrap()
            / 1_000_000
    };
    for items in [1_000, 10_000, 100_000] {
        let (before, mut world) = (cpu_ms(), start(setup(5, items)));
        world.apply(Event::Kill(0));
        assert!(world.within(900_000, World::is_balanced));
        println!("{items} items: {} ms of CPU time", cpu_ms() - before);
    }
}

/// Each worker has four loaders, and gets so many items that each of them is taken.
fn with_full_loaders(defect: Defect) -> World<Real> {
    let setup = Setup {
        loaders: 4,
        is_strict: false,
        reports_progress: true,
        ..setup(5, 100)
    };
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
    world.run(100_000);
    world.apply(Event::Put(30, defect));
    world.run(5_000);
    world
}

#[test]
fn good_items_wait_for_one_deadline_behind_items_that_hang() {
    let mut world = with_full_loaders(Defect::Hangs);
    world.apply(Event::Kill(0));
    world.run(2_000);
    assert!(!all_run(&world) && world.within(40_000, all_run));
}

#[test]
fn slow_loads_that_report_progress_are_not_taken_away_for_the_items_behind_them() {
    let mut world = with_full_loaders(Defect::Slow(100_000));
    world.apply(Event::Kill(0));
    world.run(90_000);
    assert_eq!(most_timeouts(&world), Some(0));
}

#[test]
fn heavy_loads_keep_the_time_for_their_weight_although_items_wait_behind_them() {
    let setup = Setup {
        loaders: 4,
        is_strict: false,
        reports_progress: false,
        ..setup(5, 100)
    };
    let mut world = World::new(Real::new(FEATURE_LEVEL_MAX), setup);
    world.run(100_000);
    world.apply(Event::Put(30, Defect::Slow(60_000)));
    for item in 100..130 {
        // This weight adds 50 s to the deadline.
        let (key, payload, weight) = (item.to_string(), Default::default(), 1_000_000);
        world.control.change(PoolChange::Put { key, payload, weight });
    }
    world.run(5_000);
    world.apply(Event::Kill(0));
    world.run(50_000);
    assert_eq!(most_timeouts(&world), Some(0));
}

fn most_timeouts(world: &World<Real>) -> Option<u32> {
    let pool = world.control.pool();
    let timeouts = |work: &_| {
        pool.work_state(*work)
            .unwrap()
            .retry
            .map_or(0, |retry| retry.timeouts)
    };
    world.control.items.iter().map(timeouts).max()
}

//! Draws a pool and its faults from a seed.

/// What goes wrong with each run of a bad item, or with each run on a bad worker. Times count from the load's end.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Defect {
    FailsAtOnce,
    FailsAfter(u64),
    Hangs,
    /// The load takes this much longer.
    Slow(u64),
    CrashesAfter(u64),
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    /// Adds so many bad items.
    Put(usize, Defect),
    /// Makes one of the first items bad, while it runs.
    Spoil(usize, Defect),
    /// Changes a worker, and the runs that it has.
    Set(usize, Option<Defect>),
    /// Drains a worker, and restarts it with this defect.
    Deploy(usize, Option<Defect>),
    Kill(usize),
    /// Starts one more worker, perhaps with the name of another.
    Start(Option<usize>),
    NewLeader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    FailingItems,
    HangingItems,
    SlowItems,
    CrashingItems,
    FailingWorker,
    HangingWorker,
    SlowWorker,
    CrashingWorker,
    SharedName,
    BadRelease,
    Outage,
    RollingRestart,
    Kills,
    Mixed,
}

pub(crate) const KINDS: [Kind; 14] = {
    use Kind::*;
    [
        FailingItems,
        HangingItems,
        SlowItems,
        CrashingItems,
        FailingWorker,
        HangingWorker,
        SlowWorker,
        CrashingWorker,
        SharedName,
        BadRelease,
        Outage,
        RollingRestart,
        Kills,
        Mixed,
    ]
};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) workers: usize,
    pub(crate) items: usize,
    pub(crate) is_strict: bool,
    pub(crate) renames: bool,
    pub(crate) reports_progress: bool,
    pub(crate) load_ms: u64,
    /// How many items a worker loads at once.
    pub(crate) loaders: usize,
    pub(crate) restart_ms: u64,
}

pub(crate) struct Schedule {
    pub(crate) kind: Kind,
    pub(crate) setup: Setup,
    /// How long all items have run before the first fault.
    pub(crate) calm_ms: u64,
    /// In order, with their times since the first fault.
    pub(crate) events: Vec<(u64, Event)>,
    random: Random,
}

pub(crate) struct Random(pub(crate) u64);

impl Random {
    /// SplitMix64.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())]
    }
}

impl Schedule {
    pub(crate) fn new(seed: u64, items_max: usize) -> Self {
        let mut random = Random(seed);
        let workers = random.pick(&[2, 3, 5, 5, 5, 8, 20, 50]);
        let items = match random.below(64) {
            0 => 10_000,
            1..4 => 2_000,
            _ => random.pick(&[10, 30, 100, 300]),
        }
        .min(items_max);
        let load_ms = random.pick(&[100, 100, 400, 1_000, 5_000]);
        let setup = Setup {
            workers,
            items,
            load_ms,
            is_strict: random.below(3) == 0,
            renames: random.below(3) == 0,
            reports_progress: random.below(2) == 0,
            // A worker loads its share within 10 s.
            loaders: random
                .pick(&[4, 16, usize::MAX])
                .max((items / workers * load_ms as usize).div_ceil(10_000)),
            restart_ms: random.pick(&[200, 2_000, 5_000]),
        };
        let (kind, end) = (
            KINDS[seed as usize % KINDS.len()],
            random.pick(&[60_000, 120_000]),
        );
        let mut schedule = Self {
            kind,
            setup,
            calm_ms: random.pick(&[5_000, 100_000]),
            events: vec![(end, Event::NewLeader)],
            random,
        };
        schedule.add(kind, 0, end);
        for _ in 0..schedule.random.below(3) {
            schedule.at_random(0, end, Event::NewLeader);
        }
        schedule.events.sort_by_key(|(at, _)| *at);
        schedule
    }

    fn at_random(&mut self, start: u64, end: u64, event: Event) {
        self.events
            .push((start + self.random.below((end - start) as usize) as u64, event));
    }

    /// Workers are repaired at `end`. Bad items and shared names stay.
    fn add(&mut self, kind: Kind, start: u64, end: u64) {
        let Setup { workers, items, .. } = self.setup;
        let (worker, delay_ms) = (
            self.random.below(workers),
            self.random.pick(&[0, 500, 3_000, 10_000, 30_000]),
        );
        let fails = self
            .random
            .pick(&[Defect::FailsAtOnce, Defect::FailsAfter(delay_ms)]);
        let defect = match kind {
            Kind::HangingItems | Kind::HangingWorker => Defect::Hangs,
            Kind::SlowItems | Kind::SlowWorker => Defect::Slow(self.random.pick(&[5_000, 20_000, 45_000])),
            Kind::CrashingItems | Kind::CrashingWorker => Defect::CrashesAfter(delay_ms),
            Kind::BadRelease | Kind::Outage => {
                self.random
                    .pick(&[fails, Defect::Hangs, Defect::CrashesAfter(delay_ms)])
            }
            _ => fails,
        };
        match kind {
            Kind::FailingItems | Kind::HangingItems | Kind::SlowItems => {
                let count = self.random.pick(&[1, items / 10, items.min(300)]);
                self.events.push((start, Event::Put(count, defect)));
                self.at_random(start, end, Event::Kill(worker));
            }
            Kind::CrashingItems => {
                let spoil = Event::Spoil(self.random.below(items), defect);
                self.events.push((
                    start,
                    self.random
                        .pick(&[spoil, Event::Put(1, defect), Event::Put(3, defect)]),
                ));
            }
            Kind::FailingWorker | Kind::HangingWorker | Kind::SlowWorker | Kind::CrashingWorker => {
                self.events.extend([
                    (start, Event::Set(worker, Some(defect))),
                    (end, Event::Set(worker, None)),
                ]);
                self.events.push((
                    start,
                    self.random.pick(&[
                        Event::Kill(worker),
                        Event::Deploy(worker, Some(defect)),
                        Event::Start(None),
                    ]),
                ));
            }
            Kind::SharedName => self.events.push((start, Event::Start(Some(worker)))),
            Kind::BadRelease | Kind::RollingRestart => {
                for index in 0..workers {
                    let at = start + (end - start) * index as u64 / workers as u64;
                    self.events.push((
                        at,
                        Event::Deploy(index, (kind == Kind::BadRelease).then_some(defect)),
                    ));
                    if kind == Kind::BadRelease {
                        self.events
                            .extend([(end, Event::Set(index, None)), (end, Event::Kill(index))]);
                    }
                }
            }
            Kind::Outage => {
                for index in 0..workers {
                    self.events.extend([
                        (start, Event::Set(index, Some(defect))),
                        (end, Event::Set(index, None)),
                    ]);
                }
                self.at_random(start, end, Event::Kill(worker));
            }
            Kind::Kills => {
                self.events.push((start, Event::Kill(worker)));
                for _ in 0..self.random.below(12) {
                    let victim = self.random.below(workers);
                    self.at_random(start, end, Event::Kill(victim));
                }
            }
            Kind::Mixed => {
                for offset in [0, 10_000, 30_000] {
                    let part = self.random.pick(&KINDS[..KINDS.len() - 1]);
                    self.add(part, offset, end);
                }
            }
        }
    }
}

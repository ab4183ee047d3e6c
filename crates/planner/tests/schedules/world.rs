//! Worker processes, their supervisor and the timers of their leases, in virtual time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::control::{Action, Control, Order, Report, SessionId, TTL_MS, Truth};
use crate::schedule::{Defect, Event, Setup};

const STEP_MS: u64 = 100;
pub(crate) const GRACE_MS: u64 = 1_000;
const DRAIN_MS: u64 = 30_000;

#[derive(Default)]
struct Runs {
    tokens: BTreeMap<usize, u64>,
    queue: VecDeque<(usize, u64)>,
    /// When each load began.
    loading: BTreeMap<usize, u64>,
    ready: BTreeSet<usize>,
    /// The entries of `tokens` that are copies, and whether each is ready.
    copies: BTreeMap<usize, bool>,
    /// When a ready run meets its defect, with its item and token.
    timers: BTreeSet<(u64, usize, u64)>,
    reports: Vec<(usize, u64, Report)>,
    /// The promoted copies whose handlers have not taken their tokens.
    untaken: BTreeSet<usize>,
}

impl Runs {
    fn forget(&mut self, item: usize) {
        self.tokens.remove(&item);
        self.loading.remove(&item);
        self.ready.remove(&item);
        self.copies.remove(&item);
        self.untaken.remove(&item);
    }

    fn end(&mut self, item: usize, token: u64, report: Report) {
        self.forget(item);
        self.reports.push((item, token, report));
    }

    /// Rule 11 of the protocol: the worker reports at once, even if the handler then hangs.
    fn take_token(&mut self, item: usize, loading_since: u64) {
        self.loading.insert(item, loading_since);
        self.reports.push((item, self.tokens[&item], Report::Loading));
    }

    fn owns(&self, item: usize) -> bool {
        self.tokens.contains_key(&item) && !self.copies.contains_key(&item) && !self.untaken.contains(&item)
    }

    fn arm(&mut self, item: usize, defect: Option<Defect>, now: u64) {
        let delay_ms = match defect {
            Some(Defect::FailsAfter(ms) | Defect::CrashesAfter(ms)) => ms,
            Some(Defect::FailsAtOnce) => 0,
            _ => return,
        };
        self.timers.insert((now + delay_ms, item, self.tokens[&item]));
    }
}

/// What the handler of a ready copy does when it is promoted.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Takeover {
    #[default]
    AtOnce,
    /// It takes its token, and then needs the time of a load.
    CatchesUp,
    Hangs,
}

#[derive(Default)]
struct Process {
    name: String,
    shares_name: bool,
    defect: Option<Defect>,
    session: Option<SessionId>,
    starts_at: u64,
    /// When its drain ends at the latest, and the defect of its successor.
    deploy: Option<(u64, Option<Defect>)>,
    runs: Runs,
    is_frozen: bool,
    takeover: Takeover,
}

pub(crate) struct World<C> {
    pub(crate) control: C,
    pub(crate) now: u64,
    pub(crate) crashes: usize,
    pub(crate) longest_wait_ms: u64,
    pub(crate) grace_ms: u64,
    /// Since when each good item has been out of service.
    waiting_since: BTreeMap<usize, u64>,
    setup: Setup,
    processes: Vec<Process>,
    items: usize,
    bad_items: BTreeMap<usize, Defect>,
    expiries: BTreeSet<(u64, SessionId)>,
    /// The sessions whose connections have closed since the last step.
    broken: Vec<SessionId>,
    last_tokens: BTreeMap<usize, u64>,
    /// The cluster cannot tell a strict worker's end from a partition, in which it would run these items until then.
    reserved_until: BTreeMap<usize, u64>,
}

impl<C: Control> World<C> {
    /// Returns once all items run.
    pub(crate) fn new(mut control: C, setup: Setup) -> Self {
        (0..setup.items).for_each(|_| control.put());
        let mut world = Self {
            control,
            now: 0,
            crashes: 0,
            longest_wait_ms: 0,
            grace_ms: GRACE_MS,
            waiting_since: BTreeMap::new(),
            setup,
            processes: Vec::new(),
            items: setup.items,
            bad_items: BTreeMap::new(),
            expiries: BTreeSet::new(),
            broken: Vec::new(),
            last_tokens: BTreeMap::new(),
            reserved_until: BTreeMap::new(),
        };
        (0..setup.workers).for_each(|_| world.apply(Event::Start(None)));
        assert!(world.within(60_000, |world| world.running() == 1.0));
        world
    }

    /// The share of the good items that run.
    pub(crate) fn running(&self) -> f64 {
        let spoiled = self.bad_items.range(..self.setup.items).map(|(item, _)| item);
        let good = |process: &Process| {
            let ready = &process.runs.ready;
            ready.len()
                - ready.range(self.setup.items..).count()
                - spoiled.clone().filter(|item| ready.contains(item)).count()
        };
        self.processes.iter().map(good).sum::<usize>() as f64 / (self.setup.items - spoiled.count()) as f64
    }

    /// Updates `longest_wait_ms`. Call it after each step.
    pub(crate) fn measure_waits(&mut self) {
        if self.running() == 1.0 {
            return self.waiting_since.clear();
        }
        let mut waits = vec![true; self.setup.items];
        let ready = self.processes.iter().flat_map(|process| &process.runs.ready);
        for item in ready
            .chain(self.bad_items.keys())
            .filter(|item| **item < self.setup.items)
        {
            waits[*item] = false;
        }
        self.waiting_since.retain(|item, _| waits[*item]);
        for item in (0..waits.len()).filter(|item| waits[*item]) {
            let since = *self.waiting_since.entry(item).or_insert(self.now - STEP_MS);
            self.longest_wait_ms = self.longest_wait_ms.max(self.now - since);
        }
    }

    /// A frozen worker keeps its session, but neither advances nor responds.
    pub(crate) fn set_frozen(&mut self, index: usize, is_frozen: bool) {
        self.processes[index].is_frozen = is_frozen;
        self.control
            .set_frozen(self.processes[index].session.unwrap(), is_frozen);
    }

    pub(crate) fn set_takeover(&mut self, index: usize, takeover: Takeover) {
        self.processes[index].takeover = takeover;
    }

    /// Gives a defect to the later loads of an item, and leaves its run alone.
    pub(crate) fn spoil_loads(&mut self, item: usize, defect: Defect) {
        self.bad_items.insert(item, defect);
    }

    pub(crate) fn token(&self, item: usize) -> u64 {
        self.last_tokens[&item]
    }

    /// The number of items that each worker with a name of its own runs.
    pub(crate) fn counts(&self) -> Vec<usize> {
        self.processes
            .iter()
            .filter(|process| !process.shares_name)
            .map(|process| process.runs.ready.len())
            .collect()
    }

    /// The number of ready copies on each worker.
    pub(crate) fn standbys(&self) -> Vec<usize> {
        let count = |process: &Process| process.runs.copies.values().filter(|is_ready| **is_ready).count();
        self.processes.iter().map(count).collect()
    }

    pub(crate) fn is_served(&self, item: usize) -> bool {
        self.owner(item).is_some()
    }

    pub(crate) fn owner(&self, item: usize) -> Option<usize> {
        self.processes
            .iter()
            .position(|process| process.runs.ready.contains(&item))
    }

    pub(crate) fn is_balanced(&self) -> bool {
        let counts = self.counts();
        let (Some(least), Some(most)) = (counts.iter().min(), counts.iter().max()) else {
            return true;
        };
        self.running() == 1.0 && most - least <= 1 + most / 10
    }

    pub(crate) fn repair_items(&mut self) {
        self.bad_items.clear();
    }

    pub(crate) fn within(&mut self, ms: u64, mut is_done: impl FnMut(&Self) -> bool) -> bool {
        (0..ms / STEP_MS).any(|_| {
            self.step();
            is_done(self)
        })
    }

    pub(crate) fn run(&mut self, ms: u64) {
        self.within(ms, |_| false);
    }

    pub(crate) fn apply(&mut self, event: Event) {
        match event {
            Event::Put(count, defect) => {
                for _ in 0..count {
                    self.control.put();
                    self.bad_items.insert(self.items, defect);
                    self.items += 1;
                }
            }
            Event::Spoil(item, defect) => {
                self.bad_items.insert(item, defect);
                for process in self
                    .processes
                    .iter_mut()
                    .filter(|process| process.runs.ready.contains(&item))
                {
                    process.runs.arm(item, Some(defect), self.now);
                }
            }
            Event::Set(index, defect) => {
                let process = &mut self.processes[index];
                (process.defect, process.deploy) = (defect, process.deploy.map(|(at, _)| (at, defect)));
                for item in process.runs.ready.clone() {
                    process.runs.arm(item, defect, self.now);
                }
            }
            Event::Deploy(index, defect) => {
                self.processes[index].deploy = Some((self.now + DRAIN_MS, defect));
                if let Some(session) = self.processes[index].session {
                    self.control.drain(session);
                }
            }
            Event::Kill(index) => self.end(index, self.setup.restart_ms),
            Event::Start(twin) => {
                let mut name = format!("w{}", self.processes.len());
                if let Some(twin) = twin {
                    self.processes[twin].shares_name = true;
                    name.clone_from(&self.processes[twin].name);
                }
                self.processes.push(Process {
                    name,
                    shares_name: twin.is_some(),
                    ..Process::default()
                });
            }
            Event::NewLeader => self.control.change_leader(),
        }
    }

    fn end(&mut self, index: usize, down_ms: u64) {
        let process = &mut self.processes[index];
        let expires_at = self.now
            + if self.setup.is_strict {
                TTL_MS
            } else {
                self.grace_ms
            };
        if let Some(session) = process.session {
            self.broken.push(session);
            self.control.set_frozen(session, true);
        }
        if self.setup.is_strict {
            let owned = process
                .runs
                .tokens
                .keys()
                .filter(|item| process.runs.owns(**item));
            self.reserved_until.extend(owned.map(|item| (*item, expires_at)));
        }
        self.expiries
            .extend(process.session.take().map(|session| (expires_at, session)));
        (process.runs, process.starts_at) = (Runs::default(), self.now + down_ms);
        if let Some((_, defect)) = process.deploy.take() {
            process.defect = defect;
        }
        if self.setup.renames && !process.shares_name {
            process.name = format!("w{index}-{}", self.now);
        }
    }

    fn index_of(&self, session: SessionId) -> Option<usize> {
        self.processes
            .iter()
            .position(|process| process.session == Some(session))
    }

    pub(crate) fn step(&mut self) {
        self.now += STEP_MS;
        for session in std::mem::take(&mut self.broken) {
            let responded = Vec::from_iter(self.processes.iter().filter_map(|process| process.session));
            self.control.disconnect(session, &responded);
        }
        while self.expiries.first().is_some_and(|(at, _)| *at <= self.now) {
            self.control.expire(self.expiries.pop_first().unwrap().1);
        }
        for process in self
            .processes
            .iter_mut()
            .filter(|process| process.session.is_none() && process.starts_at <= self.now)
        {
            process.session = Some(self.control.join(&process.name, self.setup.is_strict));
        }
        let truth = Truth {
            is_bad_item: &|item| self.bad_items.contains_key(&item),
            is_bad_session: &|id| {
                !self.processes.iter().any(|process| {
                    process.session == Some(id) && process.defect.is_none() && !process.shares_name
                })
            },
        };
        let orders = self.control.plan(self.now, &truth);
        for session in self.control.take_ended() {
            if let Some(index) = self.index_of(session) {
                self.end(index, 1_000);
            }
        }
        orders.into_iter().for_each(|order| self.obey(order));
        for index in 0..self.processes.len() {
            let Some(session) = self.processes[index].session else {
                continue;
            };
            if self.processes[index].is_frozen {
                continue;
            }
            if !self.work(index) {
                self.crashes += 1;
                self.end(index, self.setup.restart_ms);
                continue;
            }
            let process = &mut self.processes[index];
            self.control
                .report(session, &std::mem::take(&mut process.runs.reports));
            if process.deploy.is_some_and(|(at, _)| {
                let is_empty = process.runs.tokens.len() == process.runs.copies.len();
                at <= self.now || (is_empty && !self.control.holds_back(session))
            }) {
                process.runs = Runs::default();
                self.control.close(session);
                self.end(index, self.setup.restart_ms);
            }
        }
    }

    fn obey(
        &mut self,
        Order {
            session,
            item,
            token,
            action,
        }: Order,
    ) {
        let Some(index) = self.index_of(session) else {
            return;
        };
        if let Action::Run(_) = action {
            assert!(
                !self.processes.iter().any(|process| process.runs.owns(item)),
                "item {item} has two runs"
            );
            assert!(
                self.reserved_until.get(&item) <= Some(&self.now),
                "strict owners of item {item} overlap"
            );
            assert!(
                self.last_tokens.insert(item, token) < Some(token),
                "the token of item {item} has not risen"
            );
        }
        let process = &mut self.processes[index];
        let runs = &mut process.runs;
        assert!(
            action == Action::Stop || !runs.owns(item),
            "item {item} is taken from a connected owner"
        );
        match action {
            Action::Stop => return runs.end(item, token, Report::Stopped),
            Action::Forget => return runs.forget(item),
            Action::Run(Some(copy)) if runs.tokens.get(&item) == Some(&copy) => {
                runs.tokens.insert(item, token);
                if runs.copies.remove(&item) == Some(true) {
                    match process.takeover {
                        // Its load is long over.
                        Takeover::AtOnce => runs.take_token(item, 0),
                        Takeover::CatchesUp => runs.take_token(item, self.now),
                        Takeover::Hangs => _ = runs.untaken.insert(item),
                    }
                    return;
                }
                // The handler takes its token after the load. Until then only a strict one must stop for a successor.
                if !self.setup.is_strict {
                    runs.untaken.insert(item);
                }
                if let Some(queued) = runs.queue.iter_mut().find(|queued| **queued == (item, copy)) {
                    queued.1 = token;
                }
                return;
            }
            Action::Run(_) => runs.forget(item),
            Action::Prepare => {
                runs.forget(item);
                runs.copies.insert(item, false);
            }
        }
        process.runs.tokens.insert(item, token);
        match self.bad_items.get(&item).copied().or(process.defect) {
            Some(Defect::FailsAtOnce) => process.runs.end(item, token, Report::Failed),
            _ => process.runs.queue.push_back((item, token)),
        }
    }

    /// Returns whether the process is still alive.
    fn work(&mut self, index: usize) -> bool {
        let (Process { runs, defect, .. }, now) = (&mut self.processes[index], self.now);
        let defect = |item: usize| self.bad_items.get(&item).copied().or(*defect);
        let mut loaded = Vec::new();
        for (&item, since) in &runs.loading {
            let extra_ms = match defect(item) {
                Some(Defect::Hangs) => continue,
                Some(Defect::Slow(ms)) => ms,
                _ => 0,
            };
            if now >= since + self.setup.load_ms + extra_ms {
                loaded.push(item);
            } else if self.setup.reports_progress && now.is_multiple_of(1_000) {
                runs.reports.push((item, runs.tokens[&item], Report::Loading));
            }
        }
        for item in loaded {
            runs.loading.remove(&item);
            if let Some(is_ready) = runs.copies.get_mut(&item) {
                *is_ready = true;
                // A defect with a delay comes from serving.
                let in_load =
                    |defect: &Defect| matches!(defect, Defect::FailsAfter(0) | Defect::CrashesAfter(0));
                runs.arm(item, defect(item).filter(in_load), now);
            } else {
                runs.untaken.remove(&item);
                runs.ready.insert(item);
                runs.arm(item, defect(item), now);
            }
            if defect(item) != Some(Defect::FailsAfter(0)) {
                runs.reports.push((item, runs.tokens[&item], Report::Ready));
            }
        }
        while runs.timers.first().is_some_and(|(at, ..)| *at <= now) {
            let (_, item, token) = runs.timers.pop_first().unwrap();
            match defect(item).filter(|_| runs.tokens.get(&item) == Some(&token)) {
                Some(Defect::CrashesAfter(_)) => return false,
                Some(Defect::FailsAtOnce | Defect::FailsAfter(_)) => runs.end(item, token, Report::Failed),
                _ => {}
            }
        }
        while runs.loading.len() < self.setup.loaders
            && let Some((item, token)) = runs.queue.pop_front()
        {
            if runs.tokens.get(&item) == Some(&token) {
                runs.loading.insert(item, now);
            }
        }
        true
    }
}

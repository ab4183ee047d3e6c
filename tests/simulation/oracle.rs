//! The oracle, which checks what clients and replicas observe, and records the run's trace.
//!
//! A partition of a collection is created once, by one client, and may be dropped. A dropped partition
//! must not return, as it would if its creation were executed twice. A counter belongs to one client, which
//! increments it. A read must reflect every write that was acknowledged before the read began. It may reflect
//! a write in flight, but never one that no client sent. No other order between different clients' writes is
//! checked.
//!
//! Each term must have at most one leader, and an index must have the same digest on every replica, also
//! after crashes. [`Invariants`] holds the other checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::invariants::Invariants;
use super::report::Stats;
use super::{grants, owners, sessions};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartitionState {
    /// A write is in flight or has an unknown outcome, so a read may or may not find the partition.
    Unknown,
    /// Its creation was acknowledged.
    Present,
    /// Its drop was acknowledged.
    Dropped,
}

#[derive(Debug, Default)]
struct State {
    trace: String,
    /// Each partition's state, and the sequence number at which it entered that state.
    partitions: BTreeMap<String, (PartitionState, u64)>,
    /// A sequence number that counts the requests and responses for partitions.
    sequence: u64,
    /// Each counter's highest acknowledged value and highest requested value.
    counters: BTreeMap<String, (u64, u64)>,
    invariants: Invariants,
    acknowledged: u64,
    reads: u64,
    etcd_calls: u64,
    searches: Stats,
    failed_calls: u64,
    violations: Vec<String>,
    leaders: BTreeMap<u64, String>,
    leader: Option<String>,
    /// The state digest at each applied index.
    digests: BTreeMap<u64, u128>,
    applied: BTreeMap<String, u64>,
}

/// A cheap handle to the oracle's state. All clones are used on one thread.
#[derive(Debug, Clone, Default)]
pub(crate) struct Oracle(Arc<Mutex<State>>);

/// The writes that were acknowledged when a read began, all of which it must see.
#[derive(Debug, Default)]
pub(crate) struct ReadStart {
    sequence: u64,
    counters: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(crate) struct Results {
    pub(crate) trace: String,
    pub(crate) acknowledged: u64,
    pub(crate) failed_calls: u64,
    pub(crate) reads: u64,
    pub(crate) etcd_calls: u64,
    pub(crate) searches: Stats,
    pub(crate) terms: u64,
    pub(crate) violations: Vec<String>,
}

impl State {
    fn set_partition_state(&mut self, name: &str, new_state: PartitionState) {
        self.sequence += 1;
        self.partitions
            .insert(name.to_owned(), (new_state, self.sequence));
    }
}

impl Oracle {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(crate) fn trace(&self, at: Duration, line: &str) {
        _ = writeln!(self.lock().trace, "{:>9.3} {line}", at.as_secs_f64());
    }

    pub(crate) fn violation(&self, what: impl Into<String>) {
        let what = what.into();
        let mut state = self.lock();
        _ = writeln!(state.trace, "VIOLATION: {what}");
        state.violations.push(what);
    }

    pub(crate) fn violations(&self, all: Vec<String>) {
        all.into_iter().for_each(|what| self.violation(what));
    }

    pub(crate) fn invariants<T>(&self, access: impl FnOnce(&mut Invariants) -> T) -> T {
        access(&mut self.lock().invariants)
    }

    pub(crate) fn check(&self, result: Result<(), String>) {
        if let Err(violation) = result {
            self.violation(violation);
        }
    }

    pub(crate) fn has_violations(&self) -> bool {
        !self.lock().violations.is_empty()
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.lock().acknowledged
    }

    /// Counts a call that failed or has an unknown outcome.
    pub(crate) fn count_failed_call(&self) {
        self.lock().failed_calls += 1;
    }

    /// Counts etcd calls that were checked elsewhere.
    pub(crate) fn add_checked_calls(&self, etcd_calls: u64) {
        self.lock().etcd_calls += etcd_calls;
    }

    pub(crate) fn count_search(&self, is_undecided: bool) {
        self.lock().searches.count_search(is_undecided);
    }

    pub(crate) fn begin_create(&self, name: &str) {
        self.lock().set_partition_state(name, PartitionState::Unknown);
    }

    pub(crate) fn created(&self, name: &str) {
        let mut state = self.lock();
        state.acknowledged += 1;
        state.set_partition_state(name, PartitionState::Present);
    }

    /// Records that a drop is about to be sent. From now on, a read may miss the partition.
    pub(crate) fn begin_drop(&self, name: &str) {
        self.lock().set_partition_state(name, PartitionState::Unknown);
    }

    /// Records an acknowledged drop. `existed` comes from the response, and must be true.
    pub(crate) fn dropped(&self, name: &str, existed: bool) {
        {
            let mut state = self.lock();
            state.acknowledged += 1;
            state.set_partition_state(name, PartitionState::Dropped);
        }
        if !existed {
            self.violation(format!(
                "lost or duplicated: {name} was created, but its drop did not find it"
            ));
        }
    }

    /// Returns the counter's next value, and records that it is about to be written.
    pub(crate) fn begin_increment(&self, key: &str) -> u64 {
        let mut state = self.lock();
        let counter = state.counters.entry(key.to_owned()).or_default();
        counter.1 += 1;
        counter.1
    }

    pub(crate) fn incremented(&self, key: &str, value: u64) {
        let mut state = self.lock();
        state.acknowledged += 1;
        state.counters.entry(key.to_owned()).or_default().0 = value;
    }

    pub(crate) fn allocated(&self, ids: std::ops::Range<u64>) {
        let result = {
            let mut state = self.lock();
            state.acknowledged += 1;
            state.invariants.ids.record(ids)
        };
        self.check(result);
    }

    pub(crate) fn begin_read(&self) -> ReadStart {
        let state = self.lock();
        let counters = state
            .counters
            .iter()
            .map(|(key, (acknowledged, _))| (key.clone(), *acknowledged));
        ReadStart {
            sequence: state.sequence,
            counters: counters.collect(),
        }
    }

    pub(crate) fn pick_partition(&self, choice: u64) -> Option<String> {
        let state = self.lock();
        let choice = usize::try_from(choice % u64::try_from(state.partitions.len()).ok()?.max(1)).ok()?;
        state.partitions.keys().nth(choice).cloned()
    }

    /// Checks a read that began at `start` and reported whether `name` exists.
    pub(crate) fn check_partition(&self, start: &ReadStart, name: &str, exists: bool) {
        let known = {
            let mut state = self.lock();
            state.reads += 1;
            state.partitions.get(name).copied()
        };
        match known {
            Some((PartitionState::Present, entered_at)) if entered_at <= start.sequence && !exists => {
                self.violation(format!(
                    "stale or lost: {name} was created before the read, but is missing"
                ));
            }
            Some((PartitionState::Dropped, entered_at)) if entered_at <= start.sequence && exists => {
                self.violation(format!(
                    "stale or duplicated: {name} was dropped before the read, but exists"
                ));
            }
            None if exists => self.violation(format!("{name} exists, but no client created it")),
            _ => {}
        }
    }

    pub(crate) fn check_counters(&self, start: &ReadStart, values: &BTreeMap<String, String>) {
        let mut violations = Vec::new();
        {
            let mut state = self.lock();
            state.reads += 1;
            for (key, (_, requested)) in &state.counters {
                let value = values.get(key).and_then(|value| value.parse().ok()).unwrap_or(0);
                let at_least = start.counters.get(key).copied().unwrap_or(0);
                if value < at_least || value > *requested {
                    violations.push(format!(
                        "stale or lost: {key} reads {value}, outside {at_least}..={requested}"
                    ));
                }
            }
        }
        self.violations(violations);
    }

    pub(crate) fn check_listing(&self, start: &ReadStart, partitions: &[String]) {
        let set: BTreeSet<&String> = partitions.iter().collect();
        if set.len() != partitions.len() {
            self.violation("a partition is listed twice");
        }
        let known: BTreeSet<String> = self.lock().partitions.keys().cloned().collect();
        for name in known
            .iter()
            .chain(set.iter().copied().filter(|name| !known.contains(*name)))
        {
            self.check_partition(start, name, set.contains(name));
        }
    }

    pub(crate) fn record_leader(&self, host: &str, term: u64) {
        let other = {
            let mut state = self.lock();
            state.leader = Some(host.to_owned());
            let known = state.leaders.entry(term).or_insert_with(|| host.to_owned());
            (known != host).then(|| known.clone())
        };
        if let Some(other) = other {
            self.violation(format!("term {term} has two leaders, {other} and {host}"));
        }
    }

    pub(crate) fn leader(&self) -> Option<String> {
        self.lock().leader.clone()
    }

    /// Records that `host` has applied `index`, and that its state has this digest.
    pub(crate) fn record_applied(&self, host: &str, index: u64, digest: u128) {
        let differs = {
            let mut state = self.lock();
            state.applied.insert(host.to_owned(), index);
            *state.digests.entry(index).or_insert(digest) != digest
        };
        if differs {
            self.violation(format!(
                "diverged: {host} has another digest at index {index} than was seen before"
            ));
        }
    }

    pub(crate) fn applied_indexes(&self) -> BTreeMap<String, u64> {
        self.lock().applied.clone()
    }

    /// Takes the trace so far. Returns an empty string if the state is locked.
    pub(crate) fn take_trace(&self) -> String {
        self.0
            .try_lock()
            .map_or_else(String::new, |mut state| std::mem::take(&mut state.trace))
    }

    pub(crate) fn finish(&self) -> Results {
        let mut state = self.lock();
        Results {
            trace: std::mem::take(&mut state.trace),
            acknowledged: state.acknowledged,
            failed_calls: state.failed_calls,
            reads: state.reads,
            etcd_calls: state.etcd_calls,
            searches: state.searches.clone(),
            terms: state.leaders.len() as u64,
            violations: std::mem::take(&mut state.violations),
        }
    }
}

/// Tests the checkers themselves, on correct histories and on one example of each violation. Returns the
/// cases that they get wrong.
pub(crate) fn self_test_failures() -> Vec<&'static str> {
    type History = fn(&Oracle);
    let histories: [(&str, bool, History); 13] = [
        ("a correct history", false, |oracle| {
            oracle.begin_create("a");
            oracle.created("a");
            oracle.check_partition(&oracle.begin_read(), "a", true);
            oracle.begin_create("b");
            oracle.check_partition(&oracle.begin_read(), "b", false);
            oracle.begin_drop("a");
            oracle.check_partition(&oracle.begin_read(), "a", false);
            oracle.dropped("a", true);
            oracle.check_listing(&oracle.begin_read(), &["b".to_owned()]);
            oracle.allocated(1..3);
            oracle.allocated(3..4);
            oracle.record_leader("r0", 1);
            oracle.record_leader("r0", 1);
            oracle.record_leader("r1", 2);
            oracle.record_applied("r0", 5, 7);
            oracle.record_applied("r1", 5, 7);
        }),
        ("a partition dropped during a read", false, |oracle| {
            oracle.begin_create("a");
            oracle.created("a");
            let start = oracle.begin_read();
            oracle.begin_drop("a");
            oracle.dropped("a", true);
            oracle.check_partition(&start, "a", false);
        }),
        ("a stale read", true, |oracle| {
            oracle.begin_create("a");
            oracle.created("a");
            oracle.check_partition(&oracle.begin_read(), "a", false);
        }),
        ("a stale read of a drop", true, |oracle| {
            oracle.begin_create("a");
            oracle.created("a");
            oracle.begin_drop("a");
            oracle.dropped("a", true);
            oracle.check_partition(&oracle.begin_read(), "a", true);
        }),
        ("a partition that no client created", true, |oracle| {
            oracle.check_partition(&oracle.begin_read(), "a", true)
        }),
        ("a lost partition", true, |oracle| {
            oracle.begin_create("a");
            oracle.created("a");
            oracle.check_listing(&oracle.begin_read(), &[]);
        }),
        ("a drop that does not find its partition", true, |oracle| {
            oracle.dropped("a", false)
        }),
        ("a partition that is listed twice", true, |oracle| {
            oracle.begin_create("a");
            oracle.check_listing(&oracle.begin_read(), &["a".to_owned(), "a".to_owned()]);
        }),
        ("an id that is allocated twice", true, |oracle| {
            oracle.allocated(1..3);
            oracle.allocated(2..4);
        }),
        ("two leaders", true, |oracle| {
            oracle.record_leader("r0", 1);
            oracle.record_leader("r1", 1);
        }),
        ("a diverged replica", true, |oracle| {
            oracle.record_applied("r0", 5, 7);
            oracle.record_applied("r1", 5, 8);
        }),
        ("a stale counter", true, |oracle| {
            let value = oracle.begin_increment("c");
            oracle.incremented("c", value);
            oracle.check_counters(&oracle.begin_read(), &BTreeMap::new());
        }),
        ("a counter value that was never written", true, |oracle| {
            oracle.begin_increment("c");
            oracle.check_counters(
                &oracle.begin_read(),
                &BTreeMap::from([("c".to_owned(), "2".to_owned())]),
            );
        }),
    ];
    let sessions = (!sessions::passes_self_test()).then_some("the session expiry checker");
    let grants = (!grants::passes_self_test()).then_some("the role grant checker");
    let failures = histories.into_iter().filter(|(_, is_wrong, history)| {
        let oracle = Oracle::default();
        history(&oracle);
        oracle.finish().violations.is_empty() == *is_wrong
    });
    failures
        .map(|(name, ..)| name)
        .chain(sessions)
        .chain(grants)
        .chain((!owners::passes_self_test()).then_some("the pool owner checker"))
        .collect()
}

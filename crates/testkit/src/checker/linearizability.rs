//! A linearizability checker for a single register.
//!
//! It uses the search of Wing and Gong with Lowe's improvements: a call is linearized as late as possible,
//! when some call returns, and no configuration is visited twice. It relies only on responses and their
//! times, so it is independent of the revision-based checkers. [`Verdict::Violated`] and
//! [`Verdict::Linearizable`] are certain. A search that exceeds its step limit is [`Verdict::Undecided`].
//!
//! A *lost* call is one whose outcome is unknown. Three things keep the search small:
//!
//! - All configurations agree on the calls that have returned, so they track only those in flight, as bits.
//! - A read is linearized as soon as it is possible.
//! - If two configurations differ only in the lost calls they have used, one that used a subset subsumes the
//!   other.
//!
//! One register is enough, because a history is linearizable if the history of each register is.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;

use crate::record::{Record, WriteOutcome};

/// A register's value. `None` means that it is empty.
pub type Value = Option<Bytes>;

/// What a call did to a register, according to its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// The call read this value.
    Read(Value),
    /// The call wrote this value unconditionally.
    Write(Value),
    /// The call found the first value and wrote the second.
    Swap(Value, Value),
}

/// One call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// What the call did.
    pub action: Action,
    /// The time just before the call started.
    pub called_ns: u64,
    /// The time just after the call returned. `None` means that the outcome is unknown: the call may take
    /// effect at any time after it started, or never.
    pub returned_ns: Option<u64>,
}

/// The result of a linearizability check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A valid order exists.
    Linearizable,
    /// No order explains the responses up to the return of the operation at this index.
    Violated(usize),
    /// The search ran out of steps, or too many calls were in flight at once.
    Undecided,
}

impl Verdict {
    /// Returns a message if the operations on `key` are not linearizable.
    #[must_use]
    pub fn finding(self, key: &str) -> Option<String> {
        match self {
            Self::Violated(index) => Some(format!(
                "the history of {key} is not linearizable at call {index}"
            )),
            Self::Linearizable | Self::Undecided => None,
        }
    }
}

/// The maximum number of calls in flight that the search can track.
const SLOTS: u32 = u128::BITS;

/// Checks the operations on one register, which is initially empty.
#[must_use]
pub fn check(operations: &[Operation], steps_max: usize) -> Verdict {
    let transitions = transitions(operations);
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        if transitions[index].is_some() {
            events.push((operation.called_ns, false, index));
            events.extend(operation.returned_ns.map(|at| (at, true, index)));
        }
    }
    // At equal times, starts sort before returns, because the calls may have overlapped.
    events.sort_unstable();
    let mut search = Search {
        transitions: [Transition::default(); SLOTS as usize],
        in_flight: 0,
        lost: 0,
        configurations: Configurations::default(),
        steps_left: steps_max,
    };
    search.configurations.add(Configuration { state: 0, done: 0 }, 0);
    let mut slots: HashMap<usize, u32> = HashMap::new();
    for (_, returned, index) in events {
        if returned {
            let slot = slots.remove(&index).unwrap_or_default();
            match search.complete(slot) {
                Some(true) => {}
                Some(false) => return Verdict::Violated(index),
                None => return Verdict::Undecided,
            }
        } else {
            let lost = operations[index].returned_ns.is_none();
            let slot = transitions[index].and_then(|transition| search.begin(transition, lost));
            match slot {
                Some(slot) => slots.insert(index, slot),
                None => return Verdict::Undecided,
            };
        }
    }
    Verdict::Linearizable
}

/// The value that a call requires and the value that it writes, each if any. Values are mapped to numbers.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Transition {
    requires: Option<u32>,
    writes: Option<u32>,
}

/// Converts operations to transitions. A lost write whose value no call observed is ignored, as `None`.
fn transitions(operations: &[Operation]) -> Vec<Option<Transition>> {
    let mut numbers: BTreeMap<&Value, u32> = BTreeMap::from([(&None, 0)]);
    let mut number = |value| {
        let next = u32::try_from(numbers.len()).unwrap_or(u32::MAX);
        *numbers.entry(value).or_insert(next)
    };
    let all: Vec<Transition> = operations
        .iter()
        .map(|operation| match &operation.action {
            Action::Read(value) => Transition {
                requires: Some(number(value)),
                writes: None,
            },
            Action::Write(value) => Transition {
                requires: None,
                writes: Some(number(value)),
            },
            Action::Swap(from, to) => Transition {
                requires: Some(number(from)),
                writes: Some(number(to)),
            },
        })
        .collect();
    let found: BTreeSet<u32> = all.iter().filter_map(|transition| transition.requires).collect();
    let matters = |(transition, operation): (Transition, &Operation)| {
        let is_found = transition.writes.is_some_and(|value| found.contains(&value));
        (operation.returned_ns.is_some() || is_found).then_some(transition)
    };
    all.into_iter().zip(operations).map(matters).collect()
}

/// A possible state of the search: the register's value, and which of the calls in flight have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Configuration {
    state: u32,
    done: u128,
}

/// A set of configurations, none of which subsumes another. Each key omits the lost calls from `done`; its
/// value lists the alternative masks of lost calls that have taken effect.
#[derive(Debug, Default)]
struct Configurations(HashMap<Configuration, Vec<u128>>);

impl Configurations {
    /// Adds a configuration; `lost` is the mask of lost calls. Returns false if the set already subsumes it.
    fn add(&mut self, configuration: Configuration, lost: u128) -> bool {
        let used = configuration.done & lost;
        let rest = Configuration {
            done: configuration.done & !lost,
            ..configuration
        };
        let uses = self.0.entry(rest).or_default();
        if uses.iter().any(|fewer| fewer & !used == 0) {
            return false;
        }
        uses.retain(|more| used & !more != 0);
        uses.push(used);
        true
    }

    fn take(&mut self) -> Vec<Configuration> {
        let configurations = std::mem::take(&mut self.0).into_iter().flat_map(|(rest, uses)| {
            uses.into_iter().map(move |used| Configuration {
                done: rest.done | used,
                ..rest
            })
        });
        configurations.collect()
    }
}

struct Search {
    transitions: [Transition; SLOTS as usize],
    in_flight: u128, // The mask of occupied slots.
    /// The mask of slots whose calls will never return.
    lost: u128,
    configurations: Configurations,
    steps_left: usize,
}

fn slots_in(mut bits: u128) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let slot = bits.trailing_zeros();
        bits &= bits.wrapping_sub(1);
        (slot < SLOTS).then_some(slot)
    })
}

impl Search {
    fn begin(&mut self, transition: Transition, lost: bool) -> Option<u32> {
        let slot = slots_in(!self.in_flight).next()?;
        self.transitions[slot as usize] = transition;
        self.in_flight |= 1 << slot;
        self.lost |= u128::from(lost) << slot;
        Some(slot)
    }

    /// Handles a call's return by keeping only the configurations in which it has taken effect. Returns
    /// whether any remain, or `None` if the search runs out of steps.
    fn complete(&mut self, slot: u32) -> Option<bool> {
        let bit = 1 << slot;
        let mut surviving = Configurations::default();
        let mut seen = Configurations::default();
        let mut pending = self.configurations.take();
        while let Some(configuration) = pending.pop() {
            self.steps_left = self.steps_left.checked_sub(1)?;
            let configuration = self.linearize_reads(configuration);
            if configuration.done & bit != 0 {
                let done = configuration.done & !bit;
                surviving.add(
                    Configuration {
                        done,
                        ..configuration
                    },
                    self.lost,
                );
            } else if seen.add(configuration, self.lost) {
                pending.extend(self.successors(configuration));
            }
        }
        self.in_flight &= !bit;
        self.configurations = surviving;
        self.retire_used_lost_calls();
        Some(!self.configurations.0.is_empty())
    }

    /// Returns the configurations that result from linearizing one more write.
    fn successors(&self, configuration: Configuration) -> impl Iterator<Item = Configuration> {
        let next = slots_in(self.in_flight & !configuration.done);
        next.filter_map(move |slot| {
            let transition = self.transitions[slot as usize];
            let is_possible = transition
                .requires
                .is_none_or(|value| value == configuration.state);
            let state = transition
                .writes
                .filter(|_| is_possible && !self.has_earlier_duplicate(slot, configuration.done))?;
            let done = configuration.done | 1 << slot;
            Some(Configuration { state, done })
        })
    }

    /// Returns whether `slot` is a lost call and a lower slot has an identical, unused lost call. Only the
    /// lowest of them needs to be tried.
    fn has_earlier_duplicate(&self, slot: u32, done: u128) -> bool {
        let unused = self.lost & !done;
        let mut below = slots_in(unused & ((1 << slot) - 1));
        let is_duplicate = |other: u32| self.transitions[other as usize] == self.transitions[slot as usize];
        unused & (1 << slot) != 0 && below.any(is_duplicate)
    }

    fn linearize_reads(&self, mut configuration: Configuration) -> Configuration {
        for slot in slots_in(self.in_flight & !configuration.done) {
            let transition = self.transitions[slot as usize];
            if transition.writes.is_none() && transition.requires == Some(configuration.state) {
                configuration.done |= 1 << slot;
            }
        }
        configuration
    }

    /// Frees the slots of lost calls that have taken effect in every configuration, as if they had returned.
    fn retire_used_lost_calls(&mut self) {
        let used = self.configurations.0.values().flatten();
        let used_by_all = used.fold(self.lost, |all, used| all & used);
        if used_by_all == 0 || self.configurations.0.is_empty() {
            return;
        }
        for uses in self.configurations.0.values_mut() {
            uses.iter_mut().for_each(|used| *used &= !used_by_all);
        }
        self.lost &= !used_by_all;
        self.in_flight &= !used_by_all;
    }
}

/// Returns the operations of a record, grouped by key (register).
#[must_use]
pub fn operations_of(record: &Record) -> BTreeMap<&str, Vec<Operation>> {
    let mut by_key: BTreeMap<&str, Vec<Operation>> = BTreeMap::new();
    let bytes = |value: &String| Bytes::from(value.clone());
    for write in &record.writes {
        let outcome = &write.fate;
        let returned_ns = match outcome {
            WriteOutcome::Acknowledged => Some(write.span.returned_ns),
            WriteOutcome::Unknown(_) => None,
            WriteOutcome::NotExecuted(_) | WriteOutcome::Refused(_) => continue,
        };
        by_key.entry(&write.key).or_default().push(Operation {
            action: Action::Write(Some(bytes(&write.value))),
            called_ns: write.span.called_ns,
            returned_ns,
        });
    }
    for read in &record.reads {
        by_key.entry(&read.key).or_default().push(Operation {
            action: Action::Read(read.value.as_ref().map(bytes)),
            called_ns: read.span.called_ns,
            returned_ns: Some(read.span.returned_ns),
        });
    }
    by_key
}

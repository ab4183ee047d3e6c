//! Checks that watchers receive every change exactly once and in order.
//!
//! The reference is the history of the replicas' states, on which all replicas must agree. A message can
//! arrive before the caller has observed the state that it came from, so it is checked only once the history
//! covers it.

use std::collections::BTreeMap;
use std::fmt::Debug;

/// The history of events, and the messages that watchers received. `E` identifies an event.
#[derive(Debug, Clone)]
pub struct WatchChecker<E> {
    history: BTreeMap<u64, Vec<E>>,
    received: Vec<Message<E>>,
}

/// One watch message, which claims to hold all events of the revisions in `(after, upto]`.
#[derive(Debug, Clone)]
struct Message<E> {
    after: u64,
    upto: u64,
    events: Vec<(u64, E)>,
}

impl<E> Default for WatchChecker<E> {
    fn default() -> Self {
        Self {
            history: BTreeMap::new(),
            received: Vec::new(),
        }
    }
}

impl<E: PartialEq + Clone + Debug> WatchChecker<E> {
    /// The last revision whose events are known.
    #[must_use]
    pub fn known_revision(&self) -> u64 {
        self.history.last_key_value().map_or(0, |(revision, _)| *revision)
    }

    /// Records the events of a revision, which may be none.
    pub fn record_revision(&mut self, revision: u64, events: Vec<E>) {
        self.history.insert(revision, events);
    }

    /// Records that a watcher at revision `after` received `events` as all events up to revision `upto`.
    pub fn received(&mut self, after: u64, upto: u64, events: Vec<(u64, E)>) {
        self.received.push(Message { after, upto, events });
    }

    /// Checks the messages that the history covers by now. Each violation is returned once.
    pub fn check(&mut self) -> Vec<String> {
        let known_revision = self.known_revision();
        let (ready, waiting) = std::mem::take(&mut self.received)
            .into_iter()
            .partition(|message| message.upto <= known_revision);
        self.received = waiting;
        let check = |message: Message<E>| {
            let Message { after, upto, events } = message;
            let between = self.history.range(after.saturating_add(1)..);
            let between = between.take_while(|(revision, _)| **revision <= upto);
            let each = |(revision, events): (&u64, &Vec<E>)| {
                let revision = *revision;
                events.clone().into_iter().map(move |event| (revision, event))
            };
            let expected: Vec<(u64, E)> = between.flat_map(each).collect();
            (events != expected).then(|| {
                format!(
                    "from revision {after} to {upto} a watcher received {events:?}; expected {expected:?}"
                )
            })
        };
        ready.into_iter().filter_map(check).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_with_gaps_or_duplicates_are_reported() {
        let cases = [
            ("all events", 0, 3, vec![(1, 'a'), (2, 'b'), (2, 'c')], true),
            ("from the middle", 1, 2, vec![(2, 'b'), (2, 'c')], true),
            ("a revision without events", 2, 3, vec![], true),
            ("an empty revision range", 3, 3, vec![], true),
            ("beyond the known history", 2, 9, vec![(5, 'x')], true),
            ("a missing event", 0, 3, vec![(2, 'b'), (2, 'c')], false),
            ("half a revision", 1, 2, vec![(2, 'b')], false),
            ("a duplicate", 1, 3, vec![(1, 'a'), (2, 'b'), (2, 'c')], false),
            ("reordered events", 1, 2, vec![(2, 'c'), (2, 'b')], false),
        ];
        for (name, after, upto, events, want) in cases {
            let mut checker = WatchChecker::default();
            checker.received(after, upto, events);
            assert_eq!(
                checker.check(),
                Vec::<String>::new(),
                "{name}: nothing is known yet"
            );
            checker.record_revision(1, vec!['a']);
            checker.record_revision(2, vec!['b', 'c']);
            checker.record_revision(3, vec![]);
            assert_eq!(checker.check().is_empty(), want, "{name}");
        }
    }
}

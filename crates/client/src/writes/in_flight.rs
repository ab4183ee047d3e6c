//! The writes of a stream that await a response, by tag: the number that matches a response to its write.
//!
//! Tags are never reused, and [`InFlightWrites::all`] returns the writes in submission order.

use std::collections::BTreeMap;

/// The most writes in flight on one stream; the server accepts no more.
pub(super) const IN_FLIGHT_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct InFlightWrites<T> {
    last_tag: u64,
    by_tag: BTreeMap<u64, T>,
}

impl<T> InFlightWrites<T> {
    pub(super) fn new() -> Self {
        Self {
            last_tag: 0,
            by_tag: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, write: T) -> u64 {
        self.last_tag += 1;
        self.by_tag.insert(self.last_tag, write);
        self.last_tag
    }

    /// Removes the write with this tag. Returns `None` if it already has its response or was never sent.
    pub(super) fn take(&mut self, tag: u64) -> Option<T> {
        self.by_tag.remove(&tag)
    }

    pub(super) fn get(&self, tag: u64) -> Option<&T> {
        self.by_tag.get(&tag)
    }

    pub(super) fn oldest(&self) -> Option<&T> {
        self.by_tag.first_key_value().map(|(_, write)| write)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (u64, &T)> {
        self.by_tag.iter().map(|(tag, write)| (*tag, write))
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.by_tag.retain(|_, write| keep(write));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_tag.is_empty()
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = T> + use<T> {
        std::mem::take(&mut self.by_tag).into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_writes_keep_their_submission_order() {
        let mut in_flight = InFlightWrites::new();
        let tags: Vec<u64> = ["a", "b", "c", "d"]
            .into_iter()
            .map(|w| in_flight.add(w))
            .collect();
        assert_eq!(tags, [1, 2, 3, 4]);
        assert_eq!(
            (in_flight.take(2), in_flight.take(2), in_flight.take(9)),
            (Some("b"), None, None)
        );
        in_flight.retain(|write| *write != "c");
        assert_eq!(in_flight.all().collect::<Vec<_>>(), [(1, &"a"), (4, &"d")]);
        assert_eq!(
            in_flight.add("e"),
            5,
            "tags are never reused, because a slow server may still respond to the old write"
        );
        assert_eq!(in_flight.take_all().collect::<Vec<_>>(), ["a", "d", "e"]);
        assert!(in_flight.is_empty());
    }
}

//! Reconstructs the state of each key at each revision from watch events, which it assumes to be correct.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};

#[derive(Debug)]
pub(super) struct History<'a> {
    by_revision: BTreeMap<i64, Vec<&'a KeyValue>>,
    by_key: BTreeMap<&'a [u8], Vec<&'a Event>>,
}

/// Returns whether the etcd range given by `key` and `range_end` contains `candidate`.
pub(super) fn range_contains(key: &[u8], range_end: &[u8], candidate: &[u8]) -> bool {
    match range_end {
        [] => candidate == key,
        [0] => candidate >= key,
        end => candidate >= key && candidate < end,
    }
}

pub(super) fn kv_after(event: &Event) -> Option<&KeyValue> {
    event.kv.as_ref().filter(|_| event.r#type() == EventType::Put)
}

impl<'a> History<'a> {
    pub(super) fn new(events: &'a [Event]) -> Self {
        let mut by_revision: BTreeMap<i64, Vec<&KeyValue>> = BTreeMap::new();
        let mut by_key: BTreeMap<&[u8], Vec<&Event>> = BTreeMap::new();
        for event in events {
            if let Some(kv) = &event.kv {
                by_revision.entry(kv.mod_revision).or_default().push(kv);
                by_key.entry(&kv.key).or_default().push(event);
            }
        }
        Self { by_revision, by_key }
    }

    /// Returns the changes of each revision. A deletion has no value.
    pub(super) fn revisions(&self) -> &BTreeMap<i64, Vec<&'a KeyValue>> {
        &self.by_revision
    }

    pub(super) fn kv_at(&self, key: &[u8], revision: i64) -> Option<&'a KeyValue> {
        let events = self.by_key.get(key)?;
        let end = events.partition_point(|event| revision_of(event) <= revision);
        kv_after(events[end.checked_sub(1)?])
    }

    pub(super) fn range(&self, key: &[u8], range_end: &[u8], revision: i64) -> Vec<&'a KeyValue> {
        let keys = self
            .by_key
            .range::<[u8], _>((Included(key), Unbounded))
            .map(|(key, _)| *key);
        let in_range = keys.take_while(|candidate| range_contains(key, range_end, candidate));
        in_range.filter_map(|key| self.kv_at(key, revision)).collect()
    }

    pub(super) fn event(&self, key: &[u8], revision: i64) -> Option<&'a Event> {
        let events = self.by_key.get(key)?;
        let index = events.partition_point(|event| revision_of(event) < revision);
        events
            .get(index)
            .copied()
            .filter(|event| revision_of(event) == revision)
    }
}

pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

//! Checks each of etcd's watch guarantees separately.
//!
//! A watch whose events are missing, unwanted, duplicated, reordered or split is reported with the guarantee
//! and the revision. The guarantees come from etcd's "KV API guarantees" page and its own validators.

use std::collections::BTreeSet;

use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::mvccpb::Event;
use quorate_api::mvccpb::event::EventType;

use super::history::{History, range_contains, revision_of};
use crate::record::keys::RecordedWatch;

/// A guarantee that etcd gives for watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guarantee {
    /// Only events that match the request are delivered.
    Filter,
    /// Events are delivered in revision order.
    Ordered,
    /// No event is delivered twice.
    Unique,
    /// All events of a revision are delivered in one response.
    Atomic,
    /// A progress notification means that all events up to its revision have been delivered.
    Bookmarkable,
    /// The watch begins with the first event at or after its start revision.
    Resumable,
    /// No event is skipped or invented.
    Reliable,
    /// An event's `prev_kv` is the key's previous state.
    PreviousValue,
    /// An event shows correctly whether it created the key.
    IsCreate,
}

/// A watch that broke a guarantee.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a watch from revision {from} violates the guarantee {guarantee:?} at revision {revision}")]
pub struct WatchViolation {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// The watch's start revision.
    pub from: i64,
    /// The revision of the violation.
    pub revision: i64,
}

/// Checks all watches up to the final revision `end`. Reports each guarantee at most once for each watch.
pub(super) fn check(
    watches: &[RecordedWatch],
    history: &History<'_>,
    end: i64,
) -> impl Iterator<Item = WatchViolation> {
    watches.iter().flat_map(move |recorded| {
        let mut reported = BTreeSet::new();
        let mut violations = violations_of(recorded, history, end);
        violations.retain(|(guarantee, _)| reported.insert(*guarantee));
        let from = recorded.request.start_revision;
        violations
            .into_iter()
            .map(move |(guarantee, revision)| WatchViolation {
                guarantee,
                from,
                revision,
            })
    })
}

pub(super) fn matches_request(recorded: &RecordedWatch, event: &Event) -> bool {
    let request = &recorded.request;
    let unwanted = match event.r#type() {
        EventType::Put => FilterType::Noput,
        EventType::Delete => FilterType::Nodelete,
    };
    let key = event.kv.as_ref().map_or(&[][..], |kv| &kv.key);
    range_contains(&request.key, &request.range_end, key)
        && !request.filters().any(|filter| filter == unwanted)
}

fn violations_of(recorded: &RecordedWatch, history: &History<'_>, end: i64) -> Vec<(Guarantee, i64)> {
    let mut violations = Vec::new();
    let mut last = 0; // The highest revision of any event received so far.
    let mut max_progress = 0;
    let mut received: BTreeSet<(i64, &[u8])> = BTreeSet::new();
    for response in &recorded.responses {
        if response.events.is_empty() {
            if !response.created && !response.canceled {
                let progress = response.header.as_ref().map_or(0, |header| header.revision);
                max_progress = max_progress.max(progress);
            }
            continue;
        }
        let first = response.events.first().map_or(0, revision_of);
        if first == last {
            violations.push((Guarantee::Atomic, first));
        }
        for event in &response.events {
            let revision = revision_of(event);
            let key = event.kv.as_ref().map_or(&[][..], |kv| &kv.key);
            if !matches_request(recorded, event) || revision < recorded.request.start_revision {
                violations.push((Guarantee::Filter, revision));
            }
            if revision < last {
                violations.push((Guarantee::Ordered, revision));
            }
            if revision <= max_progress {
                violations.push((Guarantee::Bookmarkable, revision));
            }
            if !received.insert((revision, key)) {
                violations.push((Guarantee::Unique, revision));
            }
            last = last.max(revision);
            violations.extend(check_event(recorded, history, event).map(|guarantee| (guarantee, revision)));
        }
    }
    check_omissions(recorded, history, end, &received, max_progress, &mut violations);
    violations
}

fn check_event(recorded: &RecordedWatch, history: &History<'_>, event: &Event) -> Option<Guarantee> {
    let kv = event.kv.as_ref()?;
    let before = history.kv_at(&kv.key, kv.mod_revision - 1);
    let Some(happened) = history.event(&kv.key, kv.mod_revision) else {
        return Some(Guarantee::Reliable);
    };
    let is_create = event.r#type() == EventType::Put && kv.create_revision == kv.mod_revision;
    if event.r#type() == EventType::Put && is_create != before.is_none() {
        return Some(Guarantee::IsCreate);
    }
    if recorded.request.prev_kv && event.prev_kv.as_ref() != before {
        return Some(Guarantee::PreviousValue);
    }
    let is_same = happened.r#type() == event.r#type() && happened.kv == event.kv;
    (!is_same).then_some(Guarantee::Reliable)
}

/// Finds missing events: before the first one, between two, below a progress notification, or at the end.
fn check_omissions(
    recorded: &RecordedWatch,
    history: &History<'_>,
    end: i64,
    received: &BTreeSet<(i64, &[u8])>,
    max_progress: i64,
    violations: &mut Vec<(Guarantee, i64)>,
) {
    let from = recorded.request.start_revision;
    let first = received.first().map(|(revision, _)| *revision);
    let last = received.last().map_or(0, |(revision, _)| *revision);
    let last_expected = if recorded.complete {
        end
    } else {
        last.max(max_progress)
    };
    if last_expected < from {
        return;
    }
    for (revision, kvs) in history.revisions().range(from..=last_expected) {
        let is_missing = kvs.iter().any(|kv| {
            let event = history.event(&kv.key, *revision);
            event.is_some_and(|event| matches_request(recorded, event))
                && !received.contains(&(*revision, &kv.key[..]))
        });
        if is_missing {
            violations.push(match first {
                Some(first) if *revision < first => (Guarantee::Resumable, *revision),
                _ if *revision > last && *revision <= max_progress => (Guarantee::Bookmarkable, *revision),
                _ => (Guarantee::Reliable, *revision),
            });
        }
    }
}

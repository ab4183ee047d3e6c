//! Checks each of etcd's watch guarantees separately.
//!
//! A watch whose events are missing, unwanted, duplicated, reordered or split is reported with the guarantee
//! and the revision. The guarantees come from etcd's documentation ("KV API guarantees") and its own
//! validators.

use std::collections::BTreeSet;

use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::mvccpb::Event;
use quorate_api::mvccpb::event::EventType;

use super::history::{History, covers, revision_of};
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
    watches.iter().flat_map(move |watched| {
        let mut reported = BTreeSet::new();
        let mut broken = violations_of(watched, history, end);
        broken.retain(|(guarantee, _)| reported.insert(*guarantee));
        let from = watched.request.start_revision;
        broken
            .into_iter()
            .map(move |(guarantee, revision)| WatchViolation {
                guarantee,
                from,
                revision,
            })
    })
}

pub(super) fn wants(watched: &RecordedWatch, event: &Event) -> bool {
    let request = &watched.request;
    let unwanted = match event.r#type() {
        EventType::Put => FilterType::Noput,
        EventType::Delete => FilterType::Nodelete,
    };
    let key = event.kv.as_ref().map_or(&[][..], |kv| &kv.key);
    covers(&request.key, &request.range_end, key) && !request.filters().any(|filter| filter == unwanted)
}

fn violations_of(watched: &RecordedWatch, history: &History<'_>, end: i64) -> Vec<(Guarantee, i64)> {
    let mut broken = Vec::new();
    let mut last = 0; // The highest revision of any event received so far.
    let mut max_progress = 0;
    let mut received: BTreeSet<(i64, &[u8])> = BTreeSet::new();
    for response in &watched.responses {
        if response.events.is_empty() {
            if !response.created && !response.canceled {
                let progress = response.header.as_ref().map_or(0, |header| header.revision);
                max_progress = max_progress.max(progress);
            }
            continue;
        }
        let first = response.events.first().map_or(0, revision_of);
        if first == last {
            broken.push((Guarantee::Atomic, first));
        }
        for event in &response.events {
            let revision = revision_of(event);
            let key = event.kv.as_ref().map_or(&[][..], |kv| &kv.key);
            if !wants(watched, event) || revision < watched.request.start_revision {
                broken.push((Guarantee::Filter, revision));
            }
            if revision < last {
                broken.push((Guarantee::Ordered, revision));
            }
            if revision <= max_progress {
                broken.push((Guarantee::Bookmarkable, revision));
            }
            if !received.insert((revision, key)) {
                broken.push((Guarantee::Unique, revision));
            }
            last = last.max(revision);
            broken.extend(check_event(watched, history, event).map(|guarantee| (guarantee, revision)));
        }
    }
    check_omissions(watched, history, end, &received, max_progress, &mut broken);
    broken
}

fn check_event(watched: &RecordedWatch, history: &History<'_>, event: &Event) -> Option<Guarantee> {
    let kv = event.kv.as_ref()?;
    let before = history.at(&kv.key, kv.mod_revision - 1);
    let Some(happened) = history.event(&kv.key, kv.mod_revision) else {
        return Some(Guarantee::Reliable);
    };
    let is_create = event.r#type() == EventType::Put && kv.create_revision == kv.mod_revision;
    if event.r#type() == EventType::Put && is_create != before.is_none() {
        return Some(Guarantee::IsCreate);
    }
    if watched.request.prev_kv && event.prev_kv.as_ref() != before {
        return Some(Guarantee::PreviousValue);
    }
    let is_same = happened.r#type() == event.r#type() && happened.kv == event.kv;
    (!is_same).then_some(Guarantee::Reliable)
}

/// Finds missing events: before the first one, between two, below a progress notification, or at the end.
fn check_omissions(
    watched: &RecordedWatch,
    history: &History<'_>,
    end: i64,
    received: &BTreeSet<(i64, &[u8])>,
    max_progress: i64,
    broken: &mut Vec<(Guarantee, i64)>,
) {
    let from = watched.request.start_revision;
    let first = received.first().map(|(revision, _)| *revision);
    let last = received.last().map_or(0, |(revision, _)| *revision);
    let until = if watched.complete {
        end
    } else {
        last.max(max_progress)
    };
    if until < from {
        return;
    }
    for (revision, kvs) in history.revisions().range(from..=until) {
        let is_missing = kvs.iter().any(|kv| {
            let event = history.event(&kv.key, *revision);
            event.is_some_and(|event| wants(watched, event)) && !received.contains(&(*revision, &kv.key[..]))
        });
        if is_missing {
            broken.push(match first {
                Some(first) if *revision < first => (Guarantee::Resumable, *revision),
                _ if *revision > last && *revision <= max_progress => (Guarantee::Bookmarkable, *revision),
                _ => (Guarantee::Reliable, *revision),
            });
        }
    }
}

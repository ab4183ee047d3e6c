//! The responses that a watch stream has yet to send.
//!
//! Responses are built one at a time from shared change sets, when the client can take them. So a change that
//! matches ten thousand watches of a stream takes only one watch id of memory per watch. The fragments of a
//! response are never interleaved with other responses, and a change that a watch filters out produces no
//! response. The stream takes no new input until this queue is empty, which bounds its size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec::IntoIter;

use quorate_api::etcdserverpb::{ResponseHeader, WatchResponse};
use quorate_api::mvccpb::{Event, KeyValue};
use quorate_state::ChangeSet;
use quorate_types::Revision;

use super::events::events;
use super::fragments::fragments;
use super::watches::{WatchId, Watches};
use crate::convert::header::HeaderFields;
use crate::limits::{MESSAGE_BYTES_MAX, WATCH_RESPONSE_BYTES, WATCH_RESPONSE_REVISIONS};

#[derive(Default)]
pub(super) struct ResponseQueue {
    responses: VecDeque<WatchResponse>,
    batches: VecDeque<(HeaderFields, Batch)>,
}

/// Events whose responses have not been built yet.
pub(super) enum Batch {
    /// One live change set, for several watches.
    Live(Arc<ChangeSet>, IntoIter<WatchId>),
    /// Change sets from the history for one watch, and the revision up to which the history was read.
    History(WatchId, IntoIter<Arc<ChangeSet>>, Revision),
}

impl ResponseQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty() && self.batches.is_empty()
    }

    pub(super) fn push(&mut self, response: WatchResponse) {
        self.responses.push_back(response);
    }

    /// Queues a batch of events. Events are sent after all responses queued with `push`.
    pub(super) fn push_events(&mut self, fields: HeaderFields, batch: Batch) {
        self.batches.push_back((fields, batch));
    }

    pub(super) fn next(&mut self, watches: &mut Watches) -> Option<WatchResponse> {
        loop {
            if let Some(response) = self.responses.pop_front() {
                return Some(response);
            }
            let (fields, batch) = self.batches.front_mut()?;
            let Some((id, events, revision)) = batch.next(watches) else {
                self.batches.pop_front();
                continue;
            };
            let header = fields.header(revision);
            self.respond(watches, id, events, header);
        }
    }

    fn respond(&mut self, watches: &mut Watches, id: WatchId, events: Vec<Event>, header: ResponseHeader) {
        let Some(watch) = watches.get_mut(id).filter(|_| !events.is_empty()) else {
            return;
        };
        watch.is_idle = false;
        if let Some(kv) = events.last().and_then(|event| event.kv.as_ref()) {
            watch.resume_revision = Revision(kv.mod_revision.unsigned_abs()).next();
        }
        let response = WatchResponse {
            header: Some(header),
            watch_id: id,
            events,
            ..WatchResponse::default()
        };
        if watch.fragment {
            self.responses.extend(fragments(response, MESSAGE_BYTES_MAX))
        } else {
            self.responses.push_back(response)
        }
    }
}

impl Batch {
    /// Returns the watch id, events (possibly none) and header revision of the next response, if any.
    fn next(&mut self, watches: &mut Watches) -> Option<(WatchId, Vec<Event>, Revision)> {
        match self {
            Self::Live(set, ids) => {
                let id = ids.next()?;
                let watch = watches.get_mut(id);
                let events = watch.map(|watch| events(set, &watch.keys, watch.filter).collect());
                Some((id, events.unwrap_or_default(), set.revision))
            }
            Self::History(id, sets, read_up_to) => {
                let first = sets.next()?;
                let (mut all, mut bytes, mut last) = (Vec::new(), 0, first.revision);
                let mut next = Some(first);
                for count in 1.. {
                    let Some(set) = next else {
                        break;
                    };
                    if let Some(watch) = watches.get_mut(*id) {
                        for event in events(&set, &watch.keys, watch.filter) {
                            bytes += event_bytes(&event);
                            all.push(event);
                        }
                    }
                    last = set.revision;
                    // Never split a revision: the revision that reaches a limit ends the response.
                    if count >= WATCH_RESPONSE_REVISIONS || bytes >= WATCH_RESPONSE_BYTES {
                        break;
                    }
                    next = sets.next();
                }
                // The last response reports how far the history was read, which may be beyond its events.
                let is_last = sets.as_slice().is_empty();
                Some((*id, all, if is_last { *read_up_to } else { last }))
            }
        }
    }
}

fn event_bytes(event: &Event) -> usize {
    let bytes = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    bytes(&event.kv) + bytes(&event.prev_kv)
}

#[cfg(test)]
#[path = "response_queue_tests.rs"]
mod tests;

//! The watches of one client stream, and the revision that each has reached. No I/O.
//!
//! A watch has the same id at the replica as at the client. The proxy assigns ids itself, in the order that a
//! replica would, because after a switch to another replica, that one would count from zero again.
//!
//! The proxy asks for progress regularly. Otherwise a quiet watch would resume at an old revision, which may
//! be compacted. Before the client has to resume such a watch itself, it gets that progress, but only if it could not
//! resume otherwise: some programs fail on a response without events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    ResponseHeader, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchResponse,
};
use tonic::Status;

/// The watch id of a progress response.
const ALL_WATCHES: i64 = -1;

struct Watch {
    request: WatchCreateRequest,
    delivered_rev: i64,
    /// Whether to resume at `delivered_rev` and drop the repeated events. In an idle cluster the next
    /// revision is a future one, and a replica sends no progress on a stream with a watch that starts there.
    repeats_last_rev: bool,
    /// Where the client would start the watch again: at its start or creation, or after the last response it was sent.
    client_resume_rev: i64,
    /// The header of the newest progress notification, if the client was sent nothing since.
    withheld_progress: Option<ResponseHeader>,
}

impl Watch {
    /// Records a response that the client is sent.
    fn advance(&mut self, revision: i64) {
        if revision >= self.delivered_rev {
            (self.delivered_rev, self.repeats_last_rev) = (revision, true);
            (self.client_resume_rev, self.withheld_progress) = (revision + 1, None);
        }
    }

    fn on_progress(&mut self, header: ResponseHeader, is_for_client: bool) {
        if is_for_client {
            self.advance(header.revision);
        } else if header.revision >= self.delivered_rev {
            (self.delivered_rev, self.repeats_last_rev) = (header.revision, true);
            self.withheld_progress = Some(header);
        }
    }
}

/// The client's request that has no response yet.
enum Pending {
    Create {
        request: WatchCreateRequest,
        is_auto_id: bool,
    },
    Cancel(i64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Requester {
    Client,
    Proxy,
}

#[derive(Debug, PartialEq)]
pub(crate) enum WatchAction {
    Deliver(Vec<WatchResponse>),
    Reopen, // Open a new stream to the replica, and resume the watches on it.
}

#[derive(Default)]
pub(crate) struct WatchTracker {
    pub(crate) requests_to_send: Vec<RequestUnion>,
    live: BTreeMap<i64, Watch>,
    /// The replica keeps the id of a compacted watch until the client cancels it.
    compacted: BTreeSet<i64>,
    next_id: i64,
    /// The watches that were created again and are not confirmed yet, in order.
    resuming: VecDeque<i64>,
    pending: Option<Pending>,
    /// Fragments are held until the last one arrives, so that a switch does not split a revision.
    fragments: Vec<WatchResponse>,
    progress_in_flight: Option<Requester>,
    is_progress_wanted: bool,
    /// A watch that starts before this revision is cancelled as compacted, as far as the replicas have reported.
    oldest_start_rev: i64,
}

impl WatchTracker {
    /// Requests are handled one at a time, because the next watch id depends on the previous result.
    pub(crate) fn accepts_request(&self) -> bool {
        self.pending.is_none()
    }

    fn has(&self, id: i64) -> bool {
        self.live.contains_key(&id) || self.compacted.contains(&id)
    }

    pub(crate) fn on_request(&mut self, request: RequestUnion) {
        match request {
            RequestUnion::CreateRequest(mut request) => {
                let is_auto_id = request.watch_id == 0;
                if is_auto_id {
                    // The proxy picks the id. If it picks 0, the replica reads that as "assign an id", which
                    // is harmless: this is the first watch, so the replica also assigns 0.
                    request.watch_id = (self.next_id..i64::MAX)
                        .find(|id| !self.has(*id))
                        .unwrap_or(i64::MAX);
                }
                self.pending = Some(Pending::Create { request, is_auto_id });
            }
            RequestUnion::CancelRequest(cancel) => self.pending = Some(Pending::Cancel(cancel.watch_id)),
            RequestUnion::ProgressRequest(_) => {
                self.is_progress_wanted = !self.live.is_empty();
                // If a progress request is in flight, its response may be too old, so ask again after it.
                if self.progress_in_flight.is_none() {
                    self.ask_for_progress();
                }
            }
        }
        self.send_pending();
    }

    fn send_pending(&mut self) {
        match &self.pending {
            Some(Pending::Create { request, .. }) => self
                .requests_to_send
                .push(RequestUnion::CreateRequest(request.clone())),
            Some(Pending::Cancel(id)) if self.has(*id) => {
                self.requests_to_send
                    .push(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: *id }));
            }
            // A replica does not respond to the cancellation of an unknown watch.
            Some(Pending::Cancel(_)) | None => self.pending = None,
        }
    }

    /// Sends a progress request. If a client's progress request is unanswered, the client gets this response.
    pub(crate) fn ask_for_progress(&mut self) {
        let is_for_client = std::mem::take(&mut self.is_progress_wanted)
            || self.progress_in_flight == Some(Requester::Client);
        self.progress_in_flight = None;
        if !self.live.is_empty() {
            self.progress_in_flight = Some(if is_for_client {
                Requester::Client
            } else {
                Requester::Proxy
            });
            self.requests_to_send
                .push(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        }
    }

    /// Queues the requests that recreate all watches on a new stream.
    pub(crate) fn resume(&mut self) {
        self.fragments.clear();
        self.compacted.clear();
        self.resuming = self.live.keys().copied().collect();
        let creations = self.live.values().map(|watch| {
            RequestUnion::CreateRequest(WatchCreateRequest {
                start_revision: watch
                    .delivered_rev
                    .saturating_add(i64::from(!watch.repeats_last_rev)),
                ..watch.request.clone()
            })
        });
        self.requests_to_send = creations.collect();
        self.send_pending();
        self.ask_for_progress();
    }

    pub(crate) fn on_response(&mut self, mut response: WatchResponse) -> Result<WatchAction, Status> {
        let (id, header) = (response.watch_id, response.header.unwrap_or_default());
        let nothing = Ok(WatchAction::Deliver(Vec::new()));
        if response.created {
            if self.resuming.pop_front().is_none() {
                self.on_created(&response, header.revision);
            } else if response.canceled {
                // After this error, etcd's clients recreate their watches, and log in again if necessary.
                let reason = response.cancel_reason;
                return Err(Status::unavailable(format!(
                    "etcdserver: cannot resume a watch: {reason}"
                )));
            } else {
                return nothing;
            }
        } else if response.canceled {
            if self.skip_compacted_overlap(id, response.compact_revision) {
                return Ok(WatchAction::Reopen);
            }
            self.on_cancelled(id, response.compact_revision);
        } else if !response.events.is_empty() {
            let Some(watch) = self.live.get_mut(&id) else {
                return nothing;
            };
            let revision_of =
                |event: &quorate_api::mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            response
                .events
                .retain(|event| revision_of(event) > watch.delivered_rev);
            let Some(last) = response.events.last().map(revision_of) else {
                return nothing;
            };
            if response.fragment {
                self.fragments.push(response);
                return nothing;
            }
            watch.advance(last);
        } else if id == ALL_WATCHES {
            let reported = std::mem::take(&mut response.compact_revision);
            self.oldest_start_rev = self.oldest_start_rev.max(reported);
            let is_for_client = self.progress_in_flight.take() == Some(Requester::Client);
            for watch in self.live.values_mut() {
                watch.on_progress(header, is_for_client);
            }
            if self.is_progress_wanted {
                self.ask_for_progress();
            }
            if !is_for_client {
                return nothing;
            }
        } else if let Some(watch) = self.live.get_mut(&id) {
            // A replica also notifies a watch that has not asked for it, before it ends the stream.
            let is_for_client = watch.request.progress_notify;
            watch.on_progress(header, is_for_client);
            if !is_for_client {
                return nothing;
            }
        }
        self.fragments.push(response);
        Ok(WatchAction::Deliver(std::mem::take(&mut self.fragments)))
    }

    /// The notifications that precede the end of the client's stream. A watch has none while its events are being
    /// sent, so this is safe after the stream's task was interrupted at any point.
    pub(crate) fn withheld_progress(&self) -> impl Iterator<Item = WatchResponse> {
        let live = self.live.iter();
        let compacted = live.filter(|(_, watch)| watch.client_resume_rev < self.oldest_start_rev);
        compacted.filter_map(|(id, watch)| {
            Some(WatchResponse {
                header: Some(watch.withheld_progress?),
                watch_id: *id,
                ..WatchResponse::default()
            })
        })
    }

    fn on_created(&mut self, response: &WatchResponse, revision: i64) {
        let Some(Pending::Create { request, is_auto_id }) = self.pending.take() else {
            return;
        };
        if response.canceled {
            return;
        }
        if is_auto_id {
            self.next_id = response.watch_id.saturating_add(1);
        }
        let (delivered_rev, repeats_last_rev, client_resume_rev) = match request.start_revision {
            0 => (revision, true, revision),
            start => (start - 1, false, start),
        };
        let watch = Watch {
            request,
            delivered_rev,
            repeats_last_rev,
            client_resume_rev,
            withheld_progress: None,
        };
        self.live.insert(response.watch_id, watch);
    }

    /// Whether the watch was cancelled only because its already delivered revision was compacted. If so,
    /// makes all such watches resume at the following revision.
    fn skip_compacted_overlap(&mut self, id: i64, compacted: i64) -> bool {
        let is_affected =
            |watch: &Watch| watch.repeats_last_rev && compacted > 0 && watch.delivered_rev == compacted - 1;
        let may_resume = self.live.get(&id).is_some_and(is_affected);
        if may_resume {
            self.live
                .values_mut()
                .filter(|watch| is_affected(watch))
                .for_each(|watch| watch.repeats_last_rev = false);
        }
        may_resume
    }

    fn on_cancelled(&mut self, id: i64, compacted: i64) {
        self.live.remove(&id);
        if compacted > 0 {
            self.compacted.insert(id);
        } else {
            self.compacted.remove(&id);
            self.pending
                .take_if(|pending| matches!(pending, Pending::Cancel(cancelled) if *cancelled == id));
        }
    }
}

#[cfg(test)]
#[path = "watches_tests.rs"]
mod tests;

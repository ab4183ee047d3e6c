//! A watcher that resumes on another replica after each failure, until it has received every event.
//!
//! It resumes exactly after the last revision that it received completely. It requests progress several times
//! a second, and switches away from a replica that is silent for a few seconds.

use std::time::Duration;

use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use tokio::sync::{mpsc, watch};
use tokio::time::{interval, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::connection::Connection;
use crate::record::keys::RecordedWatch;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(300);
/// The watcher switches replicas after this many progress requests without any response.
const UNANSWERED_MAX: u32 = 10;

pub(super) struct Watcher {
    connection: Connection,
    request: WatchCreateRequest,
    next_revision: i64,
    watches: Vec<RecordedWatch>,
}

impl Watcher {
    pub(super) fn new(connection: Connection, request: WatchCreateRequest, start_revision: i64) -> Self {
        Self {
            connection,
            request,
            next_revision: start_revision,
            watches: Vec::new(),
        }
    }

    /// Watches until `end_revision` is set and every event up to that revision has arrived.
    pub(super) async fn run(mut self, end_revision: watch::Receiver<Option<i64>>) -> Vec<RecordedWatch> {
        while !self.is_done(&end_revision) {
            self.watch(&end_revision).await;
            self.connection.switch_replica();
        }
        self.watches
    }

    fn is_done(&self, end_revision: &watch::Receiver<Option<i64>>) -> bool {
        end_revision.borrow().is_some_and(|end| self.next_revision > end)
    }

    /// Runs one stream until it ends or every event has arrived.
    async fn watch(&mut self, end_revision: &watch::Receiver<Option<i64>>) {
        let Some(channel) = self.connection.channel().await else {
            return;
        };
        let request = WatchCreateRequest {
            start_revision: self.next_revision,
            ..self.request.clone()
        };
        let (requests, receiver) = mpsc::channel(1);
        let first = RequestUnion::CreateRequest(request.clone());
        // The channel is empty, so this cannot fail.
        let _ = requests.try_send(message(first));
        let opening = async {
            WatchClient::new(channel)
                .watch(ReceiverStream::new(receiver))
                .await
        };
        let Ok(Ok(stream)) = timeout(PROGRESS_INTERVAL * UNANSWERED_MAX, opening).await else {
            return;
        };
        let mut recorded = RecordedWatch {
            request,
            responses: Vec::new(),
            complete: false,
        };
        self.listen(stream.into_inner(), &requests, end_revision, &mut recorded)
            .await;
        recorded.complete = self.is_done(end_revision);
        self.watches.push(recorded);
    }

    async fn listen(
        &mut self,
        mut stream: Streaming<WatchResponse>,
        requests: &mpsc::Sender<WatchRequest>,
        end_revision: &watch::Receiver<Option<i64>>,
        recorded: &mut RecordedWatch,
    ) {
        let mut unanswered = 0;
        let mut ticker = interval(PROGRESS_INTERVAL);
        while !self.is_done(end_revision) && unanswered < UNANSWERED_MAX {
            tokio::select! {
                response = stream.message() => {
                    let Ok(Some(response)) = response else {
                        return;
                    };
                    unanswered = 0;
                    let is_canceled = response.canceled;
                    self.next_revision = self.next_revision.max(complete_revision(&response) + 1);
                    recorded.responses.push(response);
                    if is_canceled {
                        return;
                    }
                }
                _ = ticker.tick() => {
                    unanswered += 1;
                    // If the channel is full, the queued request serves the same purpose.
                    let _ = requests.try_send(message(RequestUnion::ProgressRequest(WatchProgressRequest {})));
                }
            }
        }
    }
}

fn message(union: RequestUnion) -> WatchRequest {
    WatchRequest {
        request_union: Some(union),
    }
}

/// Returns the revision up to which the watcher has all events after this response.
fn complete_revision(response: &WatchResponse) -> i64 {
    match response.events.last().and_then(|event| event.kv.as_ref()) {
        Some(kv) => kv.mod_revision,
        None if response.created || response.canceled => 0,
        None => response.header.as_ref().map_or(0, |header| header.revision),
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::ResponseHeader;
    use quorate_api::mvccpb::{Event, KeyValue};

    use super::*;

    #[test]
    fn only_events_and_progress_advance_the_watch() {
        let event = |mod_revision| Event {
            kv: Some(KeyValue {
                mod_revision,
                ..Default::default()
            }),
            ..Default::default()
        };
        let at = |events, created, canceled| WatchResponse {
            header: Some(ResponseHeader {
                revision: 9,
                ..Default::default()
            }),
            events,
            created,
            canceled,
            ..Default::default()
        };
        let cases = [
            ("created", at(vec![], true, false), 0),
            ("cancelled", at(vec![], false, true), 0),
            ("progress", at(vec![], false, false), 9),
            ("events", at(vec![event(4), event(5)], false, false), 5),
        ];
        for (name, response, want) in cases {
            assert_eq!(complete_revision(&response), want, "{name}");
        }
    }
}

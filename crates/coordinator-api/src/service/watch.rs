//! The `Watch` service: a stream of changes that a client can resume at any replica.
//!
//! Each change of a selected kind is delivered once and in order, from the requested revision. If the client
//! asks for the state first, it gets the state at one revision and then all later changes, with no gap or
//! duplicate. A progress message is sent at least every five seconds, so that the client can resume from a
//! recent revision and detect a dead stream.
//!
//! A slow client delays only its own stream: messages are built from a read-only state view (`StateImage`) and the
//! replicated history as HTTP/2 flow control allows. A watch that falls behind the retained history is
//! cancelled with the oldest available revision.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, stream};
use prost::Message;
use quorate_api::v1;
use quorate_machine::StateImage;
use quorate_replica::{Replica, Unavailable, WatchCancelled, Watcher};
use quorate_state::ChangeSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::handler::{ResponseStream, RpcResult};
use crate::context::ServiceContext;
use crate::convert::watch::{WatchOptions, WatchStart, events, initial_event, watch_options};
use crate::limits::{WATCH_MESSAGE_BYTES, WATCH_MESSAGE_EVENTS};
use crate::status;

/// The interval between progress messages: less than the promised five seconds, to allow for transit time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(4);

pub(super) struct Watch(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::watch_server::Watch for Watch {
    type WatchStream = ResponseStream<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> RpcResult<Self::WatchStream> {
        let options = watch_options(request.get_ref()).map_err(status::malformed)?;
        let watch = self.begin(options).map_err(status::unavailable)?;
        let messages = stream::unfold(watch, |mut watch| async move {
            let message = watch.next().await?;
            Some((Ok::<_, Status>(message), watch))
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

impl Watch {
    fn begin(&self, options: WatchOptions) -> Result<ChangeWatch, Unavailable> {
        let replica = self.0.replica();
        let image = replica.read_stale()?.image.coordinator_only();
        // A deliberate bug that tests can enable, to prove that they detect a gap in a watch.
        quorate_types::planted_bug!(WatchGap => if matches!(options.start, WatchStart::At(from) if from.0 > 1) {
            let start = WatchStart::NextChange;
            return self.begin(WatchOptions { start, ..options });
        });
        let (from, state) = match options.start {
            WatchStart::At(revision) => (revision, None),
            WatchStart::NextChange => (image.revision().next(), None),
            WatchStart::InitialState => (image.revision().next(), Some(initial_events(image, &options))),
        };
        Ok(ChangeWatch {
            watcher: replica.watch(from)?,
            replica: replica.clone(),
            options,
            state,
            is_synced: false,
            last_sent: Instant::now(),
            stopping: self.0.shutdown_token().clone(),
            finished: false,
        })
    }
}

type InitialEvents = Box<dyn Iterator<Item = v1::Event> + Send>;

fn initial_events(image: StateImage, options: &WatchOptions) -> InitialEvents {
    let source = image.clone();
    let resources = options
        .kinds
        .clone()
        .into_iter()
        .flat_map(move |kind| source.resources(kind));
    Box::new(resources.map(move |(_, resource)| initial_event(resource, &image)))
}

struct ChangeWatch {
    watcher: Watcher,
    replica: Replica,
    options: WatchOptions,
    /// The part of the initial state that has not been sent yet.
    state: Option<InitialEvents>,
    /// Whether the client has been told that it has caught up (a message with `synced` set).
    is_synced: bool,
    last_sent: Instant,
    stopping: CancellationToken,
    finished: bool,
}

impl ChangeWatch {
    async fn next(&mut self) -> Option<v1::WatchResponse> {
        if self.finished {
            return None;
        }
        let message = match &mut self.state {
            Some(state) => {
                let events = take_batch(state);
                if events.is_empty() {
                    self.state = None;
                    self.mark_synced()
                } else {
                    self.message(events)
                }
            }
            None => self.wait_for_changes().await,
        };
        self.finished = message.cancelled.is_some();
        self.options.notify_at = self
            .options
            .notify_at
            .filter(|notify_at| message.revision < notify_at.0);
        self.last_sent = Instant::now();
        Some(message)
    }

    /// Returns the next changes, or a progress message if one is due first.
    async fn wait_for_changes(&mut self) -> v1::WatchResponse {
        loop {
            if !self.is_synced && self.watcher.is_synced() {
                return self.mark_synced();
            }
            let progress_at = self.last_sent + PROGRESS_INTERVAL;
            let first = tokio::select! {
                biased;
                () = self.stopping.cancelled() => return cancelled(WatchCancelled::Stopped),
                first = self.watcher.next() => first,
                () = sleep_until(progress_at) => return self.message(Vec::new()),
            };
            let first = match first {
                Ok(first) => first,
                Err(why) => return cancelled(why),
            };
            let events = self.collect_events(&first);
            let is_progress_requested = self
                .options
                .notify_at
                .is_some_and(|notify_at| self.watcher.next_revision() > notify_at);
            // Changes of unselected kinds need no message; the next progress message covers their revisions.
            if !events.is_empty() || is_progress_requested || Instant::now() >= progress_at {
                return self.message(events);
            }
        }
    }

    /// Collects the events of `first` and of the revisions that are ready after it, until a message is full.
    /// Never splits a revision.
    fn collect_events(&mut self, first: &Arc<ChangeSet>) -> Vec<v1::Event> {
        let mut event_batch = EventBatch::default();
        event_batch.extend(events(first, &self.options));
        while !event_batch.is_full() {
            // An error recurs on the next call, after these events have been sent.
            let Some(Ok(set)) = self.watcher.next().now_or_never() else {
                break;
            };
            event_batch.extend(events(&set, &self.options));
        }
        event_batch.events
    }

    fn mark_synced(&mut self) -> v1::WatchResponse {
        self.is_synced = true;
        v1::WatchResponse {
            synced: true,
            ..self.message(Vec::new())
        }
    }

    fn message(&self, events: Vec<v1::Event>) -> v1::WatchResponse {
        let revision = self.watcher.next_revision().0.saturating_sub(1);
        let is_caught_up = self.state.is_none() && self.watcher.is_at_latest_revision();
        let contact = self.replica.leader_contact().filter(|_| is_caught_up);
        v1::WatchResponse {
            revision,
            events,
            synced: false,
            cancelled: None,
            leader_contact_ms: contact.map(|contact| u64::try_from(contact.as_millis()).unwrap_or(u64::MAX)),
        }
    }
}

fn cancelled(why: WatchCancelled) -> v1::WatchResponse {
    let compacted_below = match why {
        WatchCancelled::Compacted {
            floor: oldest_retained,
        } => oldest_retained.0,
        WatchCancelled::Stopped => 0,
    };
    let cancelled = v1::WatchCancelled {
        compacted_below,
        why: why.to_string(),
    };
    v1::WatchResponse {
        cancelled: Some(cancelled),
        ..Default::default()
    }
}

#[derive(Default)]
struct EventBatch {
    events: Vec<v1::Event>,
    bytes: usize,
}

impl EventBatch {
    fn extend(&mut self, events: impl Iterator<Item = v1::Event>) {
        for event in events {
            self.bytes += event.encoded_len();
            self.events.push(event);
        }
    }

    fn is_full(&self) -> bool {
        self.events.len() >= WATCH_MESSAGE_EVENTS || self.bytes >= WATCH_MESSAGE_BYTES
    }
}

/// Takes as many events as fit in one message. Returns an empty list at the end of the state.
fn take_batch(state: &mut InitialEvents) -> Vec<v1::Event> {
    let mut event_batch = EventBatch::default();
    while !event_batch.is_full()
        && let Some(event) = state.next()
    {
        event_batch.extend(std::iter::once(event));
    }
    event_batch.events
}

#[cfg(test)]
mod tests {
    use quorate_types::Revision;

    use super::*;

    fn event(bytes: usize) -> v1::Event {
        let alias = v1::Alias {
            name: "x".repeat(bytes),
            ..Default::default()
        };
        let after = Some(v1::Resource {
            kind: Some(v1::resource::Kind::Alias(alias)),
        });
        v1::Event {
            after,
            ..Default::default()
        }
    }

    #[test]
    fn messages_of_the_state_are_bounded_in_events_and_bytes() {
        let cases = [
            ("no events", 0, 1, vec![]),
            ("a few events", 3, 1, vec![3]),
            ("many small events", 2_500, 1, vec![1_024, 1_024, 452]),
            ("large events", 5, 600_000, vec![2, 2, 1]),
            ("events larger than a message", 2, 3_000_000, vec![1, 1]),
        ];
        for (case, count, bytes, want) in cases {
            let mut state: InitialEvents = Box::new(std::iter::repeat_n(event(bytes), count));
            let mut got = Vec::new();
            loop {
                let events = take_batch(&mut state);
                if events.is_empty() {
                    break;
                }
                got.push(events.len());
            }
            assert_eq!(got, want, "{case}");
        }
    }

    #[test]
    fn cancellation_reports_the_compaction_revision() {
        let compacted = cancelled(WatchCancelled::Compacted { floor: Revision(9) })
            .cancelled
            .expect("cancelled");
        assert_eq!(compacted.compacted_below, 9);
        assert!(compacted.why.contains("revision 9"), "{}", compacted.why);
        let stopped = cancelled(WatchCancelled::Stopped).cancelled.expect("cancelled");
        assert_eq!(
            stopped.compacted_below, 0,
            "nothing is compacted; the watch can resume at another replica"
        );
    }
}

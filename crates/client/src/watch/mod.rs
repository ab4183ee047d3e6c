//! Watches: changes as they happen, from any replica.
//!
//! Promises: the watch resumes by itself, at another replica when its own dies or falls silent, and delivers every
//! change from its beginning on once and in order. When the changes that it would resume with are no longer kept, it
//! ends, or begins anew with the present state, as the caller chose. It fetches when it is polled, so a slow reader
//! slows the replica's stream and nobody else. Left out on purpose: a deadline. A watch waits for the cluster for as
//! long as it takes; [`crate::Client::leader`] shows whether there is one.

mod cursor;

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use quorate_api::v1;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::call::{Flown, Router, Target, Verdict, words};
use crate::client::Client;
use crate::error::{Error, Outcome};
use crate::topology::{Route, Topology};
use crate::wire::{ANSWER_BYTES_MAX, Wire};
use cursor::{Cursor, Taken};

/// What a watch does if the next revision has been compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnCompaction {
    /// End with [`WatchItem::Compacted`].
    End,
    /// Deliver [`WatchItem::Reset`], then the current state, then later changes.
    Restart,
}

/// What a watch delivers.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchItem {
    /// The changes of one or more complete revisions, or part of the initial state.
    Events {
        /// Every selected change up to this revision has been delivered. For the initial state, this is the
        /// state's revision.
        revision: u64,
        /// Changes are in revision order; the initial state is in no particular order.
        events: Vec<v1::Event>,
    },
    /// The initial state has been delivered; later events are changes.
    Synced {
        /// The revision of the initial state.
        revision: u64,
    },
    /// Discard everything delivered so far: the full current state follows, up to the next `Synced`. Sent
    /// after a compaction with [`OnCompaction::Restart`], and when delivery of the state was interrupted.
    Reset,
    /// The last item: the next revision has been compacted.
    Compacted {
        /// The oldest revision that is still available.
        floor: u64,
    },
}

/// A stream of changes, each delivered once and in order. It resumes on another replica if its replica fails,
/// and has no deadline. It ends after [`WatchItem::Compacted`] or an error.
///
/// # Errors
/// [`Error::Invalid`] or [`Error::Refused`] if the request cannot be served, [`Error::Protocol`] if a replica
/// does not support watches, and [`Error::Unavailable`] if the client was closed. Each error ends the stream.
pub struct Watch(BoxStream<'static, Result<WatchItem, Error>>);

impl Watch {
    pub(crate) fn new(client: Client, request: v1::WatchRequest, on_compaction: OnCompaction) -> Self {
        let watching = Watching::new(&client.core().topology, request, on_compaction);
        // The client is held, so that its tasks go on while there is a watch; `None` after an error.
        let state = (client, Some(watching));
        Self(
            stream::unfold(state, |(client, watching)| async move {
                let mut watching = watching?;
                let item = watching.next().await?;
                let watching = item.is_ok().then_some(watching);
                Some((item, (client, watching)))
            })
            .boxed(),
        )
    }

    /// Returns the next item, or `None` after the last. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<WatchItem, Error>> {
        StreamExt::next(&mut self.0).await
    }
}

impl Stream for Watch {
    type Item = Result<WatchItem, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// The state behind a watch.
pub(crate) struct Watching {
    router: Router,
    cursor: Cursor,
    source: Option<(Route, Streaming<v1::WatchResponse>)>,
    /// What was heard and not taken yet.
    pub(crate) ready: VecDeque<WatchItem>,
    complete_at: Option<Instant>,
    /// The revision that somebody waits for.
    wish: u64,
    /// The open stream has said something.
    has_spoken: bool,
}

impl Watching {
    pub(crate) fn new(topology: &Topology, request: v1::WatchRequest, on_compaction: OnCompaction) -> Self {
        Self {
            router: Router::new(topology, Target::Any),
            cursor: Cursor::new(request, on_compaction),
            source: None,
            ready: VecDeque::new(),
            complete_at: None,
            wish: 0,
            has_spoken: false,
        }
    }

    async fn next(&mut self) -> Option<Result<WatchItem, Error>> {
        loop {
            if let Some(item) = self.ready.pop_front() {
                return Some(Ok(item));
            }
            if let Err(error) = self.advance().await? {
                return Some(Err(error));
            }
        }
    }

    /// Opens a stream or hears a message, which may have made something ready; `None` when nothing more comes.
    pub(crate) async fn advance(&mut self) -> Option<Result<(), Error>> {
        let mut request = self.cursor.request()?;
        request.tell_revision = self.wish;
        Some(match self.source.take() {
            Some((route, stream)) => self.listen(route, stream).await,
            None => self.open(request).await,
        })
    }

    /// Whether there is a stream that can be left for another without a loss. One that was just opened is to speak first.
    pub(crate) fn can_reopen(&self) -> bool {
        self.source.is_some() && self.has_spoken && self.revision().is_some()
    }

    /// Opens another stream with the next step, which tells as soon as `wish` is reached.
    pub(crate) fn reopen(&mut self, wish: u64) {
        (self.source, self.wish, self.has_spoken) = (None, wish, false);
    }

    /// All changes up to this revision were heard; `None` before the first, and while the state is being delivered.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.cursor.position().checked_sub(1)
    }

    /// All changes that the cluster had made by then were heard, while the network is healthy.
    pub(crate) fn complete_at(&self) -> Option<Instant> {
        self.complete_at
    }

    async fn open(&mut self, request: v1::WatchRequest) -> Result<(), Error> {
        let Some(route) = self.router.next().await else {
            return Err(Error::closed(Outcome::NotExecuted));
        };
        let client = v1::watch_client::WatchClient::<Wire>::new(route.wire.clone());
        let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
        match self.router.fly(&route, Box::pin(client.watch(request))).await {
            Flown::Landed(Ok(stream)) => {
                self.source = Some((route, stream.into_inner()));
                self.has_spoken = false;
                Ok(())
            }
            Flown::Landed(Err(status)) => self.judge(&route, &status),
            Flown::Overtaken => {
                self.router.failed(&route);
                Ok(())
            }
            Flown::Closed => Err(Error::closed(Outcome::NotExecuted)),
        }
    }

    async fn listen(&mut self, route: Route, mut stream: Streaming<v1::WatchResponse>) -> Result<(), Error> {
        let before = self.cursor.position();
        match self.router.fly(&route, stream.message()).await {
            Flown::Landed(Ok(Some(message))) => match self.take(message) {
                Taken::Items(items) => {
                    self.ready.extend(items);
                    // Only progress counts: a replica that greets and breaks off again must not be asked in a loop.
                    if self.cursor.position() > before {
                        self.router.forgive();
                    }
                    self.source = Some((route, stream));
                }
                Taken::Elsewhere(why) => {
                    tracing::warn!(address = %route.address, why, "resuming the watch on another replica");
                    self.gone(&route);
                }
            },
            Flown::Landed(Ok(None)) | Flown::Overtaken => self.gone(&route),
            Flown::Landed(Err(status)) => {
                self.ready.extend(self.cursor.broken());
                return self.judge(&route, &status);
            }
            Flown::Closed => return Err(Error::closed(Outcome::NotExecuted)),
        }
        Ok(())
    }

    fn take(&mut self, message: v1::WatchResponse) -> Taken {
        self.has_spoken = true;
        let (revision, contact) = (message.revision, message.leader_contact_ms);
        let taken = self.cursor.take(message);
        // One that is behind what was heard elsewhere cannot say what is the latest.
        if let Some(contact_ms) = contact.filter(|_| self.revision() == Some(revision)) {
            let at = Instant::now().checked_sub(Duration::from_millis(contact_ms));
            self.complete_at = self.complete_at.max(at);
        }
        taken
    }

    fn gone(&mut self, route: &Route) {
        self.ready.extend(self.cursor.broken());
        self.router.failed(route);
    }

    /// Decides what to do after a replica has failed with `status`.
    fn judge(&mut self, route: &Route, status: &Status) -> Result<(), Error> {
        match Verdict::of(status) {
            Verdict::Final(error) | Verdict::Foreign(error) => return Err(error),
            Verdict::Overloaded { .. }
            | Verdict::Redirected(_)
            | Verdict::Lost
            | Verdict::ClientUnknown
            | Verdict::RequestForgotten => {
                tracing::debug!(address = %route.address, said = words(status), "resuming the watch elsewhere");
                self.router.failed(route);
            }
        }
        Ok(())
    }
}

//! Watches, which any replica can serve. [`Watch`] states their guarantees.
//!
//! A watch reads only when it is polled, so a slow reader delays only its own stream.

mod cursor;
mod item;

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use quorate_api::v1;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::call::{AttemptResult, Failure, Router, Target};
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::status_text::describe_status;
use crate::topology::{Route, Topology};
use crate::transport::{RESPONSE_BYTES_MAX, Transport};
use cursor::{Cursor, Step};
pub use item::{OnCompaction, WatchItem};

/// A stream of changes, each delivered once and in order. It resumes on another replica if its replica fails,
/// and has no deadline. It ends after [`WatchItem::Compacted`] or an error.
///
/// # Errors
/// [`Error::Invalid`] or [`Error::Refused`] if the request cannot be served, [`Error::Protocol`] if a replica
/// does not support watches, and [`Error::Unavailable`] if the client was closed. Each error ends the stream.
pub struct Watch(BoxStream<'static, Result<WatchItem, Error>>);

impl Watch {
    pub(crate) fn new(handle: Handle, request: v1::WatchRequest, on_compaction: OnCompaction) -> Self {
        let watching = WatchDriver::new(&handle.core().topology, request, on_compaction);
        // The client is held, so that its tasks go on while there is a watch; `None` after an error.
        let state = (handle, Some(watching));
        Self(
            stream::unfold(state, |(handle, watching)| async move {
                let mut watching = watching?;
                let item = watching.next().await?;
                let watching = item.is_ok().then_some(watching);
                Some((item, (handle, watching)))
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
pub(crate) struct WatchDriver {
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

impl WatchDriver {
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
        let client = v1::watch_client::WatchClient::<Transport>::new(route.transport.clone());
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        match self
            .router
            .run_attempt(&route, Box::pin(client.watch(request)))
            .await
        {
            AttemptResult::Completed(Ok(stream)) => {
                self.source = Some((route, stream.into_inner()));
                self.has_spoken = false;
                Ok(())
            }
            AttemptResult::Completed(Err(status)) => self.judge(&route, &status),
            AttemptResult::Superseded => {
                self.router.failed(&route);
                Ok(())
            }
            AttemptResult::Closed => Err(Error::closed(Outcome::NotExecuted)),
        }
    }

    async fn listen(&mut self, route: Route, mut stream: Streaming<v1::WatchResponse>) -> Result<(), Error> {
        let before = self.cursor.position();
        match self.router.run_attempt(&route, stream.message()).await {
            AttemptResult::Completed(Ok(Some(message))) => match self.take(message) {
                Step::Items(items) => {
                    self.ready.extend(items);
                    // Only progress counts: a replica that greets and breaks off again must not be asked in a loop.
                    if self.cursor.position() > before {
                        self.router.forgive();
                    }
                    self.source = Some((route, stream));
                }
                Step::Elsewhere(why) => {
                    tracing::warn!(address = %route.address, why, "resuming the watch on another replica");
                    self.gone(&route);
                }
            },
            AttemptResult::Completed(Ok(None)) | AttemptResult::Superseded => self.gone(&route),
            AttemptResult::Completed(Err(status)) => {
                self.ready.extend(self.cursor.broken());
                return self.judge(&route, &status);
            }
            AttemptResult::Closed => return Err(Error::closed(Outcome::NotExecuted)),
        }
        Ok(())
    }

    fn take(&mut self, message: v1::WatchResponse) -> Step {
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
        match Failure::of(status) {
            Failure::Final(error) | Failure::Foreign(error) => return Err(error),
            Failure::Overloaded { .. }
            | Failure::Redirected(_)
            | Failure::Lost
            | Failure::ClientUnknown
            | Failure::RequestForgotten => {
                tracing::debug!(address = %route.address, said = describe_status(status), "resuming the watch elsewhere");
                self.router.failed(route);
            }
        }
        Ok(())
    }
}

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
/// and has no deadline. It ends after [`WatchItem::Compacted`] or an error. Fails with [`Error::Invalid`] or
/// [`Error::Refused`] if the request cannot be served, [`Error::Protocol`] if a replica does not support
/// watches, and [`Error::Unavailable`] if the client was closed.
pub struct Watch(BoxStream<'static, Result<WatchItem, Error>>);

impl Watch {
    pub(crate) fn new(handle: Handle, request: v1::WatchRequest, on_compaction: OnCompaction) -> Self {
        let driver = WatchDriver::new(&handle.core().topology, request, on_compaction);
        // The handle keeps the client's tasks running while the watch exists. An error drops the driver.
        let state = (handle, Some(driver));
        Self(
            stream::unfold(state, |(handle, driver)| async move {
                let mut driver = driver?;
                let item = driver.next().await?;
                let driver = item.is_ok().then_some(driver);
                Some((item, (handle, driver)))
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

pub(crate) struct WatchDriver {
    router: Router,
    cursor: Cursor,
    open_stream: Option<(Route, Streaming<v1::WatchResponse>)>,
    pub(crate) pending_items: VecDeque<WatchItem>,
    up_to_date_at: Option<Instant>,
    /// The revision that a caller waits for; 0 if there is none.
    awaited_revision: u64,
    has_received: bool,
}

impl WatchDriver {
    pub(crate) fn new(topology: &Topology, request: v1::WatchRequest, on_compaction: OnCompaction) -> Self {
        Self {
            router: Router::new(topology, Target::Any),
            cursor: Cursor::new(request, on_compaction),
            open_stream: None,
            pending_items: VecDeque::new(),
            up_to_date_at: None,
            awaited_revision: 0,
            has_received: false,
        }
    }

    async fn next(&mut self) -> Option<Result<WatchItem, Error>> {
        loop {
            if let Some(item) = self.pending_items.pop_front() {
                return Some(Ok(item));
            }
            if let Err(error) = self.advance().await? {
                return Some(Err(error));
            }
        }
    }

    /// Opens a stream or receives one message into `pending_items`. Returns `None` if the watch has ended.
    pub(crate) async fn advance(&mut self) -> Option<Result<(), Error>> {
        let mut request = self.cursor.request()?;
        // Ask the replica for a progress message as soon as it has applied this revision.
        request.tell_revision = self.awaited_revision;
        Some(match self.open_stream.take() {
            Some((route, stream)) => self.receive(route, stream).await,
            None => self.open(request).await,
        })
    }

    /// Whether the stream can be replaced safely: it has delivered a message and is past the initial state.
    pub(crate) fn can_reopen(&self) -> bool {
        self.open_stream.is_some() && self.has_received && self.revision().is_some()
    }

    /// Makes the next `advance` open a new stream, which reports `awaited_revision` as soon as it is reached.
    pub(crate) fn reopen(&mut self, awaited_revision: u64) {
        (self.open_stream, self.awaited_revision, self.has_received) = (None, awaited_revision, false);
    }

    /// All changes up to this revision were received. `None` before any message and during the initial state.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.cursor.next_revision().checked_sub(1)
    }

    /// All changes made before this time were received, provided that the network is healthy.
    pub(crate) fn up_to_date_at(&self) -> Option<Instant> {
        self.up_to_date_at
    }

    async fn open(&mut self, request: v1::WatchRequest) -> Result<(), Error> {
        let Some(route) = self.router.next_route().await else {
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
                self.open_stream = Some((route, stream.into_inner()));
                self.has_received = false;
                Ok(())
            }
            AttemptResult::Completed(Err(status)) => self.handle_failure(&route, &status),
            AttemptResult::Superseded => {
                self.router.on_failure(&route);
                Ok(())
            }
            AttemptResult::Closed => Err(Error::closed(Outcome::NotExecuted)),
        }
    }

    async fn receive(&mut self, route: Route, mut stream: Streaming<v1::WatchResponse>) -> Result<(), Error> {
        let before = self.cursor.next_revision();
        match self.router.run_attempt(&route, stream.message()).await {
            AttemptResult::Completed(Ok(Some(message))) => match self.apply(message) {
                Step::Items(items) => {
                    self.pending_items.extend(items);
                    // Only progress resets the backoff, or a replica that responds once and then disconnects
                    // would be retried in a tight loop.
                    if self.cursor.next_revision() > before {
                        self.router.reset_backoff();
                    }
                    self.open_stream = Some((route, stream));
                }
                Step::ResumeElsewhere(why) => {
                    tracing::warn!(address = %route.address, why, "resuming the watch on another replica");
                    self.on_stream_lost(&route);
                }
            },
            AttemptResult::Completed(Ok(None)) | AttemptResult::Superseded => self.on_stream_lost(&route),
            AttemptResult::Completed(Err(status)) => {
                self.pending_items.extend(self.cursor.on_stream_broken());
                return self.handle_failure(&route, &status);
            }
            AttemptResult::Closed => return Err(Error::closed(Outcome::NotExecuted)),
        }
        Ok(())
    }

    fn apply(&mut self, message: v1::WatchResponse) -> Step {
        self.has_received = true;
        let (revision, contact) = (message.revision, message.leader_contact_ms);
        let step = self.cursor.apply(message);
        // The watch is up to date as of the replica's last contact with the leader, `contact_ms` ago. That
        // holds only if the replica is at the watch's revision.
        if let Some(contact_ms) = contact.filter(|_| self.revision() == Some(revision)) {
            let at = Instant::now().checked_sub(Duration::from_millis(contact_ms));
            self.up_to_date_at = self.up_to_date_at.max(at);
        }
        step
    }

    fn on_stream_lost(&mut self, route: &Route) {
        self.pending_items.extend(self.cursor.on_stream_broken());
        self.router.on_failure(route);
    }

    /// Decides whether to resume elsewhere after a replica has failed with `status`.
    fn handle_failure(&mut self, route: &Route, status: &Status) -> Result<(), Error> {
        match Failure::classify(status) {
            Failure::Final(error) | Failure::Protocol(error) => return Err(error),
            Failure::Overloaded { .. }
            | Failure::Redirected(_)
            | Failure::Ambiguous
            | Failure::ClientUnknown
            | Failure::ResultEvicted => {
                tracing::debug!(address = %route.address, error = describe_status(status), "resuming the watch elsewhere");
                self.router.on_failure(route);
            }
        }
        Ok(())
    }
}

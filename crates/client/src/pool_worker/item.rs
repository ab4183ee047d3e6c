//! The item that a pool worker's handler gets, and through which it reports to the leader.

use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::run_report::State;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::deadline::RunDeadline;
use super::mailbox::Mailbox;
use crate::error::Error;

/// A handler that has run this long without a word is ready. An error before then counts as a failure to start.
const READY_AFTER: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// An item of a pool that this worker owns.
#[derive(Debug, Clone)]
pub struct Item {
    /// The item's key.
    pub key: String,
    /// The item's payload. A new payload starts a new handler.
    pub payload: Vec<u8>,
    /// The item's weight when the handler started.
    pub weight: u64,
    /// The fencing token, which is higher than that of every earlier owner of this key.
    pub token: u64,
    mailbox: Mailbox,
    is_ready: watch::Sender<bool>,
    /// Its receivers are the guards.
    is_cancelled: watch::Sender<bool>,
    deadline: RunDeadline,
}

/// Keeps an item from counting as stopped, until it and its clones are dropped. See [`Item::guard`].
#[derive(Debug, Clone)]
#[must_use = "dropping the guard lets the item move"]
pub struct ItemGuard(pub(super) watch::Receiver<bool>, pub(super) RunDeadline);

impl ItemGuard {
    /// Whether the work must end, because the item is taken away or its handler has failed. It turns true at
    /// the worker's deadline even while the runtime is blocked.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.1.has_passed() || *self.0.borrow()
    }

    /// Waits until [`Self::is_cancelled`]. The worker's runtime ends the wait, so it must not be blocked.
    pub async fn cancelled(&self) {
        let _ = self.0.clone().wait_for(|is_cancelled| *is_cancelled).await;
    }
}

impl Item {
    pub(super) fn new(
        order: v1::RunOrder,
        mailbox: Mailbox,
        is_ready: watch::Sender<bool>,
        is_cancelled: watch::Sender<bool>,
        deadline: RunDeadline,
    ) -> Self {
        Self {
            key: order.key,
            payload: order.payload,
            weight: order.weight,
            token: mailbox.token(),
            mailbox,
            is_ready,
            is_cancelled,
            deadline,
        }
    }

    /// Returns a guard for a task or thread that the handler spawns, which a cancellation does not stop. The worker
    /// releases the item only after the guard is dropped.
    ///
    /// ```no_run
    /// # fn example(item: quorate_client::Item, step: fn()) {
    /// let guard = item.guard();
    /// std::thread::spawn(move || {
    ///     while !guard.is_cancelled() {
    ///         step();
    ///     }
    /// });
    /// # }
    /// ```
    pub fn guard(&self) -> ItemGuard {
        ItemGuard(self.is_cancelled.subscribe(), self.deadline.clone())
    }

    /// Reports that the item is still loading, and has advanced. Call it first, then every few seconds, and finally
    /// call [`Self::ready`]. A load that stops advancing counts as hung. Calls are cheap, and any thread can make them.
    pub fn loading(&self) {
        self.is_ready.send_modify(|_| {});
    }

    /// Reports that the item works. A handler that has not called [`Self::loading`] is ready after one second,
    /// unless the item comes from [`ItemCopy::ownership`](crate::ItemCopy::ownership).
    pub fn ready(&self) {
        self.is_ready.send_replace(true);
    }

    /// Tells the leader's program something about the item, such as its position. This is no write: the leader keeps
    /// only the newest report, in memory, and only while this handler owns the item.
    ///
    /// Calls never wait, and any thread can make them at any rate. The worker sends the newest report about five times
    /// a second, and again to each new leader. So report a state, not an event. The last one is sent when the
    /// handler and its guards have ended.
    ///
    /// It fails with [`Error::Invalid`] if `data` has more than 256 bytes.
    pub fn report(&self, data: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.mailbox.report(data.into())
    }

    /// The value that the leader's program has set on the item, or an empty one. Unlike the payload, it changes while
    /// the handler runs. A new owner has it from the start.
    #[must_use]
    pub fn value(&self) -> Vec<u8> {
        self.mailbox.value()
    }

    /// Waits until the [value](Self::value) differs from `seen`, and returns it. Values in between may be skipped.
    /// A cancellation does not end the wait, so a spawned task must also watch its [guard](Self::guard). Cancel-safe.
    ///
    /// ```no_run
    /// # async fn flush() {}
    /// # async fn example(item: quorate_client::Item) -> Result<(), quorate_client::HandlerError> {
    /// let mut barrier = Vec::new();
    /// loop {
    ///     barrier = item.next_value(&barrier).await;
    ///     flush().await;
    ///     item.report(barrier.clone())?;
    /// }
    /// # }
    /// ```
    pub async fn next_value(&self, seen: &[u8]) -> Vec<u8> {
        self.mailbox.next_value(seen).await
    }
}

/// Like [`report_progress`], but a handler that stays silent is ready too.
pub(super) async fn report_until_ready(is_ready: watch::Receiver<bool>, report: impl Fn(State)) {
    if timeout(READY_AFTER, is_ready.clone().changed()).await.is_ok() {
        report_progress(is_ready, report).await;
    } else {
        report(State::Ready);
    }
}

/// Reports an item's progress, and returns after reporting it as ready.
pub(super) async fn report_progress(mut is_ready: watch::Receiver<bool>, report: impl Fn(State)) {
    while is_ready.changed().await.is_ok() && !*is_ready.borrow_and_update() {
        report(State::Loading);
        let mut meanwhile = is_ready.clone();
        tokio::select! {
            biased;
            _ = meanwhile.wait_for(|is_ready| *is_ready) => {}
            () = sleep(PROGRESS_INTERVAL) => {}
        }
    }
    report(State::Ready);
}

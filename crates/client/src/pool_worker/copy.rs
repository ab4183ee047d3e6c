//! A copy of an item, which a handler prepares before it owns the item: rule 8 of pool.proto.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use quorate_api::v1;
use quorate_api::v1::run_report::State;
use tokio::sync::{oneshot, watch};

use super::deadline::{Deadline, RunDeadline, has_passed, run_until};
use super::item::{Item, ItemGuard, report_progress};
use super::mailbox::Mailbox;
use crate::worker::HandlerError;

pub(super) type CopyHandler =
    Arc<dyn Fn(ItemCopy) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;

/// An item of a pool that this worker prepares. Another worker may own it, so the handler must only read.
#[derive(Debug, Clone)]
pub struct ItemCopy {
    /// The item's key.
    pub key: String,
    /// The item's payload. A new payload starts a new handler.
    pub payload: Vec<u8>,
    /// The item's weight when the handler started.
    pub weight: u64,
    signals: Arc<Signals>,
}

#[derive(Debug, Default)]
struct Signals {
    is_prepared: watch::Sender<bool>,
    /// Comes with the token.
    mailbox: watch::Sender<Option<Mailbox>>,
    is_token_taken: AtomicBool,
    is_ready: watch::Sender<bool>,
    is_cancelled: watch::Sender<bool>,
    deadline: RunDeadline,
}

impl ItemCopy {
    /// Reports progress. Call it after each step of a long load, which otherwise counts as hung.
    pub fn loading(&self) {
        self.signals.is_prepared.send_modify(|_| {});
        self.signals.is_ready.send_modify(|_| {});
    }

    /// Like [`Item::guard`]. The guard stays valid when this worker becomes the owner.
    pub fn guard(&self) -> ItemGuard {
        ItemGuard(
            self.signals.is_cancelled.subscribe(),
            self.signals.deadline.clone(),
        )
    }

    /// Reports that the copy is prepared, and waits until this worker owns the item. The item then counts as loading:
    /// catch up with the previous owner's writes, and call [`Item::ready`]. Callers are routed to it only after that.
    ///
    /// It fails if the handler is cancelled. It is cancel-safe, so a `select!` can follow a source meanwhile.
    pub async fn ownership(&self) -> Result<Item, HandlerError> {
        let signals = &self.signals;
        signals.is_prepared.send_replace(true);
        let (guard, mut mailbox) = (self.guard(), signals.mailbox.subscribe());
        let mailbox = tokio::select! {
            biased;
            () = guard.cancelled() => None,
            mailbox = mailbox.wait_for(Option::is_some) => mailbox?.clone(),
        };
        let mailbox = mailbox.ok_or("the copy was cancelled")?;
        let order = v1::RunOrder {
            key: self.key.clone(),
            payload: self.payload.clone(),
            weight: self.weight,
            ..Default::default()
        };
        if !signals.is_token_taken.swap(true, Ordering::Relaxed) {
            // Rule 11: without this report, the leader would promote another standby.
            self.loading();
        }
        Ok(Item::new(
            order,
            mailbox,
            signals.is_ready.clone(),
            signals.is_cancelled.clone(),
            signals.deadline.clone(),
        ))
    }
}

/// Runs the handler, and returns its error. `report` gets the copy's id until `promotion` delivers the token.
pub(super) async fn run_copy(
    handler: CopyHandler,
    order: v1::RunOrder,
    promotion: oneshot::Receiver<Mailbox>,
    is_cancelled: watch::Sender<bool>,
    mut deadline: Deadline,
    report: impl Fn(u64, State),
) -> Option<String> {
    let signals = Arc::new(Signals {
        is_cancelled,
        ..Default::default()
    });
    let copy = ItemCopy {
        key: order.key,
        payload: order.payload,
        weight: order.weight,
        signals: Arc::clone(&signals),
    };
    let preparation = signals.is_prepared.subscribe();
    let reporting = async {
        let as_copy = async {
            report_progress(preparation, |state| report(order.token, state)).await;
            pending().await
        };
        let mailbox = tokio::select! {
            biased;
            Ok(mailbox) = promotion => mailbox,
            never = as_copy => never,
        };
        let (token, readiness) = (mailbox.token(), signals.is_ready.subscribe());
        if deadline.wait_for(|deadline| !has_passed(*deadline)).await.is_ok() {
            signals.deadline.apply(deadline);
            signals.mailbox.send_replace(Some(mailbox));
        }
        report_progress(readiness, |state| report(token, state)).await;
        pending().await
    };
    let work = async {
        if let Err(error) = handler(copy).await {
            return error.to_string();
        }
        if !signals.is_token_taken.load(Ordering::Relaxed) {
            return "the handler returned before it owned the item".to_owned();
        }
        signals.is_ready.send_replace(true);
        pending().await
    };
    tokio::select! {
        biased;
        never = reporting => never,
        ended = run_until(signals.deadline.clone(), work) => ended,
    }
}

//! The deadline by which a data node gives up its assignments: rule 14 of assignment.proto.

use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub(super) struct Deadline {
    pub(super) confirmed_until: watch::Receiver<Instant>,
    /// The time that releases get before the session can expire.
    pub(super) margin: Duration,
    pub(super) has_passed: bool,
}

/// Waits until the deadline passes, or moves into the future again, and returns whether it has passed. Cancel-safe.
pub(super) async fn crossed(deadline: Option<&mut Deadline>) -> bool {
    let Some(deadline) = deadline else {
        return pending().await;
    };
    loop {
        let at = *deadline.confirmed_until.borrow_and_update() - deadline.margin;
        if (at <= Instant::now()) != deadline.has_passed {
            deadline.has_passed = !deadline.has_passed;
            return deadline.has_passed;
        }
        if !deadline.has_passed {
            sleep_until(at).await;
        } else if deadline.confirmed_until.changed().await.is_err() {
            return pending().await;
        }
    }
}

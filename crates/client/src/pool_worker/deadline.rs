//! The deadline by which a worker stops its items: rule 6 of pool.proto.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

pub(super) const DEADLINE_HEADER: &str = "quorate-deadline";

pub(super) type Deadline = watch::Receiver<Option<Instant>>;

/// The deadline as it applies to one run: only from when its handler has the token.
#[derive(Debug, Clone, Default)]
pub(super) struct RunDeadline(Arc<OnceLock<Deadline>>);

impl RunDeadline {
    pub(super) fn apply(&self, deadline: Deadline) {
        let _ = self.0.set(deadline);
    }

    pub(super) fn has_passed(&self) -> bool {
        self.0
            .get()
            .is_some_and(|deadline| has_passed(*deadline.borrow()))
    }
}

/// The deadline once a request that was sent at `sent_at` has renewed the session.
pub(super) fn after_renewal(sent_at: Instant, ttl: Duration) -> Instant {
    sent_at + ttl * 2 / 3
}

pub(super) fn has_passed(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| deadline <= Instant::now())
}

/// Checks before each step, because after a pause of the whole process, `work` may be woken before the deadline's timer is.
pub(super) async fn run_until<T>(deadline: RunDeadline, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    poll_fn(|context| {
        if deadline.has_passed() {
            Poll::Ready(None)
        } else {
            work.as_mut().poll(context).map(Some)
        }
    })
    .await
}

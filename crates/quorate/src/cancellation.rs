//! Cancels a handler whose caller has left, but not while it waits for a commit.
//!
//! A commit goes on when its future is dropped. If that released the handler's locks, the next handler would read
//! a state that lacks the write.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Longer than the timeouts of a commit together. A handler may have stopped polling one, which then never ends.
const DEFERRAL_MAX: Duration = Duration::from_secs(30);

tokio::task_local! {
    static CURRENT: (CancellationToken, Weak<()>);
}

/// The cancellation of one handler or response stream.
pub(crate) struct Cancellation {
    token: CancellationToken,
    /// Each commit in flight holds a clone.
    commits: Arc<()>,
}

impl Cancellation {
    /// Dropping the guard cancels.
    pub(crate) fn new() -> (Self, DropGuard) {
        let (token, commits) = (CancellationToken::new(), Arc::default());
        let guard = token.clone().drop_guard();
        (Self { token, commits }, guard)
    }

    /// Lets the commits that `poll` starts defer this cancellation.
    pub(crate) fn enter<T>(&self, poll: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope((self.token.clone(), Arc::downgrade(&self.commits)), poll)
    }

    /// Runs `future` until it is cancelled and outside [`uninterrupted`].
    pub(crate) async fn run<F: Future>(self, future: F) -> Option<F::Output> {
        let (mut future, mut cancelled) = (pin!(future), pin!(self.token.cancelled()));
        let mut overdue = pin!(async { sleep(DEFERRAL_MAX).await });
        poll_fn(|context| {
            let is_cancelled = self.token.is_cancelled() || cancelled.as_mut().poll(context).is_ready();
            let must_end = || is_cancelled && Arc::strong_count(&self.commits) == 1;
            if !must_end()
                && let Poll::Ready(output) = self.enter(|| future.as_mut().poll(context))
            {
                return Poll::Ready(Some(output));
            }
            if must_end() || (is_cancelled && overdue.as_mut().poll(context).is_ready()) {
                Poll::Ready(None)
            } else {
                Poll::Pending
            }
        })
        .await
    }
}

/// Defers the cancellation of the current handler until `commit` ends. A cancelled handler starts no commit.
pub(crate) async fn uninterrupted<F: Future>(commit: F) -> F::Output {
    if CURRENT.try_with(|(token, _)| token.is_cancelled()) == Ok(true) {
        drop(commit);
        return pending().await;
    }
    let _in_flight = CURRENT.try_with(|(_, commits)| commits.upgrade());
    commit.await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_commit_that_never_ends_does_not_keep_a_cancelled_handler() {
        let (cancellation, caller) = Cancellation::new();
        let mut handler = pin!(cancellation.run(uninterrupted(pending::<()>())));
        assert_eq!(handler.as_mut().now_or_never(), None);
        drop(caller);
        assert_eq!(tokio::time::timeout(2 * DEFERRAL_MAX, handler).await, Ok(None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_handler_finishes_its_commit_and_starts_no_other() {
        let ((cancellation, caller), decided, commits) = (Cancellation::new(), Notify::new(), Cell::new(0));
        let mut handler = pin!(cancellation.run(async {
            for _ in 0..2 {
                uninterrupted(decided.notified()).await;
                commits.set(commits.get() + 1);
            }
        }));
        assert_eq!(handler.as_mut().now_or_never(), None);
        drop(caller);
        assert_eq!(handler.as_mut().now_or_never(), None);
        decided.notify_one();
        assert_eq!((handler.now_or_never(), commits.get()), (Some(None), 1));
    }
}

//! Makes a call yield to the runtime before it fails.
//!
//! Some calls fail without waiting, as on a stopped replica or a full store. A program that retries one in a loop
//! would block its thread: nothing could abort the task, and no other task there could remove the cause.

use std::future::poll_fn;
use std::pin::Pin;

use tokio::task::yield_now;

/// A call that has waited returns at once, so that a cancelled handler still sees the outcome of its commit.
pub(crate) async fn yield_before_error<T, E>(
    mut call: impl Future<Output = Result<T, E>> + Unpin,
) -> Result<T, E> {
    let mut has_waited = false;
    let result = poll_fn(|context| {
        let polled = Pin::new(&mut call).poll(context);
        has_waited |= polled.is_pending();
        polled
    });
    let error = match result.await {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    if !has_waited {
        yield_now().await;
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_an_error_without_a_wait_is_delayed() {
        assert_eq!(
            yield_before_error(ready(Ok::<_, ()>(1))).now_or_never(),
            Some(Ok(1))
        );

        let immediate = pin!(async { Err::<(), _>(1) });
        let late = pin!(async {
            yield_now().await;
            Err(1)
        });
        let (mut immediate, mut late) = (
            pin!(yield_before_error(immediate)),
            pin!(yield_before_error(late)),
        );
        for want in [None, Some(Err(1))] {
            assert_eq!(immediate.as_mut().now_or_never(), want);
            assert_eq!(late.as_mut().now_or_never(), want);
        }
    }
}

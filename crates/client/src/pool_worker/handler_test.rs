//! Runs one handler without a cluster, for a user's unit test.

use std::sync::Arc;

use quorate_api::v1;
use quorate_api::v1::run_report::State;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::copy::{CopyHandler, ItemCopy, run_copy};
use super::mailbox::{Mailbox, Mailboxes};
use super::monitor::RunId;
use crate::worker::HandlerError;

/// Identifies the copy's reports. No token is 0.
const COPY_ID: u64 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Started,
    Prepared,
    Ready,
}

/// Runs a handler of [`run_prepared`](crate::PoolWorkerBuilder::run_prepared) as a worker does, while a unit test
/// takes the leader's part. Dropping it cancels the handler.
#[derive(Debug)]
pub struct HandlerTest {
    task: JoinSet<Option<String>>,
    step: watch::Receiver<Step>,
    promotion: Option<oneshot::Sender<Mailbox>>,
    /// Its token is [`COPY_ID`] until the promotion.
    run: RunId,
    value: Vec<u8>,
    mailboxes: Mailboxes,
    is_cancelled: watch::Sender<bool>,
    failure: Option<String>,
}

impl HandlerTest {
    /// Starts the handler with a copy of this item, in a task of the current Tokio runtime.
    pub fn start<F>(
        key: impl Into<String>,
        payload: impl Into<Vec<u8>>,
        weight: u64,
        handler: impl Fn(ItemCopy) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let handler: CopyHandler = Arc::new(move |copy| Box::pin(handler(copy)));
        let key = key.into();
        let order = v1::RunOrder {
            key: key.clone(),
            payload: payload.into(),
            weight,
            token: COPY_ID,
            ..Default::default()
        };
        let (reached, step) = watch::channel(Step::Started);
        let report = move |id, state| match (id, state) {
            (COPY_ID, State::Ready) => _ = reached.send_replace(Step::Prepared),
            (_, State::Ready) => _ = reached.send_replace(Step::Ready),
            _ => {}
        };
        let (promotion, promoted) = oneshot::channel();
        let (_, no_deadline) = watch::channel(None);
        let is_cancelled = watch::Sender::new(false);
        let run = run_copy(
            handler,
            order,
            promoted,
            is_cancelled.clone(),
            no_deadline,
            report,
        );
        let cancel = CancelOnDrop(is_cancelled.clone());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let _cancel = cancel;
            run.await
        });
        Self {
            task,
            step,
            promotion: Some(promotion),
            run: (key, COPY_ID),
            value: Vec::new(),
            mailboxes: Mailboxes::default(),
            is_cancelled,
            failure: None,
        }
    }

    /// Waits until the handler calls [`ItemCopy::ownership`], or fails. After a promotion, use [`Self::ready`].
    pub async fn prepared(&mut self) -> Result<(), HandlerError> {
        self.reach(Step::Prepared).await
    }

    /// Makes the handler the item's owner.
    ///
    /// # Panics
    /// If the token is 0, or at the second call.
    pub fn promote(&mut self, token: u64) {
        assert_ne!(token, COPY_ID, "a token is above 0");
        let promotion = self.promotion.take().expect("a copy is promoted only once");
        self.run.1 = token;
        // If the handler has failed, the next wait reports that.
        _ = promotion.send(self.mailboxes.open(self.run.clone(), self.value.clone()));
    }

    /// Sets the item's [value](crate::Item::value), before or after the promotion.
    pub fn set_value(&mut self, value: impl Into<Vec<u8>>) {
        self.value = value.into();
        self.mailboxes.set_value(&self.run, self.value.clone());
    }

    /// Waits until the promoted handler has made a [report](crate::Item::report) since the last call, or fails. As at
    /// a leader, only the newest report arrives. Cancel-safe.
    pub async fn next_report(&mut self) -> Result<Vec<u8>, HandlerError> {
        if self.promotion.is_some() {
            return Err("the copy has not been promoted".into());
        }
        let mailboxes = self.mailboxes.clone();
        tokio::select! {
            biased;
            failure = self.failed() => Err(failure),
            mut batch = mailboxes.next_batch() => Ok(batch.swap_remove(0).data),
        }
    }

    /// Waits until the promoted handler calls [`Item::ready`](crate::Item::ready), or fails.
    pub async fn ready(&mut self) -> Result<(), HandlerError> {
        if self.promotion.is_some() {
            return Err("the copy has not been promoted".into());
        }
        self.reach(Step::Ready).await
    }

    /// Waits until the handler fails or panics, and returns the reason.
    pub async fn failed(&mut self) -> HandlerError {
        self.join().await;
        self.failure.clone().unwrap_or_default().into()
    }

    /// Cancels the handler, and waits for its [guards](crate::Item::guard). Returns its error if it had failed before.
    pub async fn stop(mut self) -> Result<(), HandlerError> {
        self.task.abort_all();
        self.join().await;
        self.is_cancelled.closed().await;
        self.failure.map_or(Ok(()), |failure| Err(failure.into()))
    }

    async fn reach(&mut self, wanted: Step) -> Result<(), HandlerError> {
        _ = self.step.wait_for(|step| *step >= wanted).await;
        // The channel closes when the run ends.
        match self.step.has_changed() {
            Ok(_) => Ok(()),
            Err(_) => Err(self.failed().await),
        }
    }

    async fn join(&mut self) {
        match self.task.join_next().await {
            Some(Ok(failure)) => self.failure = failure,
            Some(Err(error)) if error.is_panic() => self.failure = Some(error.to_string()),
            _ => {}
        }
    }
}

/// Tells the guards that the handler has ended, however it did.
struct CancelOnDrop(watch::Sender<bool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Loading, catching up and stopping take a second each. The store has seen token 7.
    async fn shard(copy: ItemCopy) -> Result<(), HandlerError> {
        assert_eq!((&*copy.key, &*copy.payload, copy.weight), ("k", &b"p"[..], 3));
        let guard = copy.guard();
        tokio::spawn(async move {
            guard.cancelled().await;
            sleep(SECOND).await;
        });
        sleep(SECOND).await;
        let item = copy.ownership().await?;
        if item.token < 7 {
            return Err("fenced".into());
        }
        sleep(SECOND).await;
        item.ready();
        std::future::pending().await
    }

    #[tokio::test(start_paused = true)]
    async fn each_step_waits_for_the_handler() {
        let (mut test, began) = (HandlerTest::start("k", "p", 3, shard), Instant::now());
        test.prepared().await.expect("prepared");
        assert_eq!(began.elapsed(), SECOND);
        test.ready().await.expect_err("not promoted");
        test.promote(7);
        test.ready().await.expect("ready");
        assert_eq!(began.elapsed(), SECOND * 2);
        test.stop().await.expect("no failure");
        assert_eq!(began.elapsed(), SECOND * 3);
    }

    /// Reports each value after a second.
    async fn echo(copy: ItemCopy) -> Result<(), HandlerError> {
        let (item, mut value) = (copy.ownership().await?, Vec::new());
        loop {
            value = item.next_value(&value).await;
            sleep(SECOND).await;
            item.report("replaced")?;
            item.report(value.clone())?;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_handler_gets_values_and_the_test_its_newest_report() {
        let mut test = HandlerTest::start("k", "p", 1, echo);
        test.set_value("first");
        test.next_report().await.expect_err("not promoted");
        test.promote(7);
        assert_eq!(test.next_report().await.expect("a report"), b"first");
        test.set_value("first");
        let repeated = tokio::time::timeout(SECOND * 5, test.next_report()).await;
        repeated.expect_err("the value is the same");
        test.set_value("");
        assert_eq!(test.next_report().await.expect("a report"), b"");
        test.set_value([0; 257]);
        let error = test.next_report().await.expect_err("too long");
        assert!(error.to_string().contains("at most 256"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_or_a_panic_ends_every_wait() {
        for (key, reason) in [("k", "fenced"), ("another key", "panicked")] {
            let mut test = HandlerTest::start(key, "p", 3, shard);
            test.promote(6);
            assert!(test.ready().await.expect_err(key).to_string().contains(reason));
            assert!(test.failed().await.to_string().contains(reason));
            assert!(test.stop().await.expect_err(key).to_string().contains(reason));
        }
    }
}

//! Lets the code that serves a request add to the server's record of it, without a parameter in every function.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tonic::Code;

/// What a handler knows of its request, and the server does not.
#[derive(Debug, Clone, Copy)]
pub enum Fact<'a> {
    /// The verified user.
    User(&'a str),
    /// The request is denied for lack of this permission.
    MissingPermission(&'a str),
    /// The request kept a thread busy for this long.
    Ran(Duration),
    /// The request has proposed a write.
    Writes,
    /// The request may delete a range, or the keys of a lease, beginning with this key.
    DeletesFrom(&'a [u8]),
    /// The request has deleted this many keys.
    Deleted(u64),
    /// The stream now has this many watches.
    Watches(usize),
    /// The stream was denied a watch of this key, and stays open.
    DeniedWatch(&'a [u8]),
    /// One of a stream's writes has ended: its encoded request, its duration and its result.
    StreamedWrite(&'a [u8], Duration, Code),
}

/// The server's record of one request.
pub trait Record: Send + Sync {
    /// Must not block.
    fn add(&self, fact: Fact<'_>);
}

tokio::task_local! {
    static CURRENT: Arc<dyn Record>;
}

/// Adds to the record of the request that this task is serving, if there is one.
pub fn note(fact: Fact<'_>) {
    let _ = CURRENT.try_with(|record| record.add(fact));
}

/// Runs `work` as a part of this request.
pub fn enter<T>(record: Arc<dyn Record>, work: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(record, || {
        let (began, output) = (Instant::now(), work());
        note(Fact::Ran(began.elapsed()));
        output
    })
}

/// Makes `future` a part of the current request, also if another task runs it.
pub fn inherit<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let record = CURRENT.try_with(Arc::clone).ok();
    async move {
        let mut future = pin!(future);
        poll_fn(|context| match record.clone() {
            Some(record) => enter(record, || future.as_mut().poll(context)),
            None => future.as_mut().poll(context),
        })
        .await
    }
}

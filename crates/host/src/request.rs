//! Lets the code that serves a request add to the server's record of it, without a parameter in every function.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tonic::Code;
use tracing::{Span, debug_span, field};

/// The target of the spans of [`Phase`]s. Their level is `debug`, so they cost a default subscriber nothing.
const PHASES: &str = "quorate::phases";

/// A part of a call to an embedding program. Of the phases that are open together, the last in this list gets the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The wait for a leader, the login's check, a confirmed read, and a thread of the program.
    Admission,
    /// The program's own code, outside of transactions.
    Handler,
    /// The wait for the program's views.
    Views,
    /// The wait for a majority of the replicas.
    Commit,
    /// The wait for the closures of other calls.
    Queue,
    /// The transaction's closure.
    Closure,
}

impl Phase {
    /// How many there are.
    pub const COUNT: usize = Self::Closure as usize + 1;

    /// Opens this phase of the current request, as a child of the current span. `None` outside of a request.
    #[must_use = "the phase ends when this is dropped"]
    pub fn begin(self) -> Option<OpenPhase> {
        let record = CURRENT.try_with(Arc::clone).ok()?;
        record.add(Fact::Begins(self));
        // tracing needs a constant name.
        let span = match self {
            Self::Admission => debug_span!(target: PHASES, "admission"),
            Self::Handler => debug_span!(target: PHASES, "handler"),
            Self::Views => debug_span!(target: PHASES, "views"),
            Self::Commit => debug_span!(target: PHASES, "commit"),
            Self::Queue => debug_span!(target: PHASES, "queue", queued_behind = field::Empty),
            Self::Closure => debug_span!(target: PHASES, "closure"),
        };
        Some(OpenPhase {
            phase: self,
            record,
            span,
        })
    }

    /// Awaits `future` in this phase.
    pub async fn around<F: Future>(self, future: F) -> F::Output {
        let _open = self.begin();
        future.await
    }
}

/// Ends its [`Phase`] when it is dropped.
pub struct OpenPhase {
    phase: Phase,
    record: Arc<dyn Record>,
    span: Span,
}

impl OpenPhase {
    /// Names the method or task whose closure has delayed this call in the queue.
    pub fn blame(&self, method: &str) {
        self.record.add(Fact::QueuedBehind(method));
        self.span.record("queued_behind", method);
    }
}

impl Drop for OpenPhase {
    fn drop(&mut self) {
        self.record.add(Fact::Ends(self.phase));
    }
}

/// What a handler knows of its request, and the server does not.
#[derive(Debug, Clone, Copy)]
pub enum Fact<'a> {
    /// The verified user.
    User(&'a str),
    /// The request is denied for lack of this permission.
    MissingPermission(&'a str),
    /// The request kept a thread busy for this long.
    Ran(Duration),
    /// A phase has begun. It can be open several times, as for two transactions at once.
    Begins(Phase),
    /// A phase has ended.
    Ends(Phase),
    /// The closure of this method or task has delayed the request.
    QueuedBehind(&'a str),
    /// What the request is about, in its handler's words.
    Subject(&'a str),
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

//! [`Writes`], which pipelines up to [`IN_FLIGHT_MAX`] writes on one gRPC stream.
//!
//! Each write is applied at most once and survives leader changes. Writes are sent in order, but a retry can
//! change the order in which they are applied.

mod in_flight;
mod sender;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use prost::Message;
use quorate_api::{EntryLimit, v1};
use quorate_host::entropy;
use quorate_types::limits::REQUEST_ENTRIES_MAX;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use crate::call::{Failure, check_size};
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::request_ids::{REQUEST_IDS_MAX, repeated_eviction_error};
use crate::status_text::describe_status;
use crate::write_request::DeduplicatedWrite;
use in_flight::IN_FLIGHT_MAX;
use sender::{AttemptCounts, QueuedWrite, Reply, Submission, WriteSender};

/// The delay before a write is sent again after a redirect or an unknown outcome.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A write stream, for many concurrent writes that are committed in batches.
///
/// Each write is applied at most once and is retried across leader changes. At most 1,024 writes are in
/// flight; further calls to [`Self::send`] wait. Concurrent writes may be applied in any order, so await a
/// write's response before you send one that depends on it. Clones share the stream, which ends when the last
/// clone and the last [`PendingWrite`] are dropped.
#[derive(Debug, Clone)]
pub struct Writes {
    handle: Handle,
    submissions: mpsc::Sender<Submission>,
    slots: Arc<Semaphore>,
}

/// A future for the response to a write. It must be polled, because it drives retries. If it is dropped, the
/// outcome of the write is unknown.
#[must_use = "the outcome of a write is unknown unless its response is awaited"]
pub struct PendingWrite<T>(BoxFuture<'static, Result<T, Error>>);

impl<T> Future for PendingWrite<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl Writes {
    pub(crate) fn new(handle: Handle) -> Self {
        // Each submission holds a slot, so the queue is never full.
        let (submissions, queue) = mpsc::channel(IN_FLIGHT_MAX);
        let core = Arc::clone(handle.core());
        handle.core().spawn(WriteSender::new(core, queue).run());
        Self {
            handle,
            submissions,
            slots: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
        }
    }

    /// Queues a write and returns a future for its response. The client's deadline covers both steps. Fails
    /// with [`Error::Invalid`] if the write is too large. Fails with [`Error::Unavailable`] if the stream has
    /// no free slot, or the client cannot register, before the deadline. The returned future fails like any
    /// other write.
    pub async fn send<W: DeduplicatedWrite>(&self, write: W) -> Result<PendingWrite<W::Answer>, Error> {
        check_size(&write)?;
        check_entries(&write)?;
        let started = Instant::now();
        let call_timeout = self.handle.call_timeout();
        let deadline = started + call_timeout;
        let admitted = async {
            let slot = Arc::clone(&self.slots).acquire_owned().await;
            let slot = slot.map_err(|_| Error::closed(Outcome::NotExecuted))?;
            Ok((slot, self.handle.core().request_ids.next_id(deadline).await?))
        };
        let (slot, request_id) = match timeout_at(deadline, Box::pin(admitted)).await {
            Ok(admitted) => admitted?,
            Err(_) => {
                return Err(Error::Unavailable {
                    outcome: Outcome::NotExecuted,
                    why: format!(
                        "{} waited {call_timeout:?} behind other writes in flight; {}",
                        W::NAME,
                        self.handle.core().topology.describe()
                    ),
                });
            }
        };
        let counts = Arc::new(AttemptCounts::default());
        let queued = QueuedWrite {
            write: write.streamed(),
            request_id,
            request_ids_used: 1,
            counts: Arc::clone(&counts),
            _slot: slot,
        };
        let reply = self.submit(queued)?;
        let response = self.clone().await_response::<W>(reply, counts, deadline);
        Ok(PendingWrite(Box::pin(response)))
    }

    fn submit(&self, queued: QueuedWrite) -> Result<oneshot::Receiver<Reply>, Error> {
        let counts = Arc::clone(&queued.counts);
        let (reply, receiver) = oneshot::channel();
        self.submissions
            .try_send(Submission {
                queued,
                reply,
                submitted_at: Instant::now(),
            })
            .map_err(|_| Error::closed(counts.outcome()))?;
        Ok(receiver)
    }

    async fn await_response<W: DeduplicatedWrite>(
        self,
        mut reply: oneshot::Receiver<Reply>,
        counts: Arc<AttemptCounts>,
        deadline: Instant,
    ) -> Result<W::Answer, Error> {
        let mut overload = None;
        let attempts = async {
            loop {
                let (queued, result) = (&mut reply).await.map_err(|_| Error::closed(counts.outcome()))?;
                match result {
                    Ok(response) => {
                        return W::answer(response).ok_or_else(|| {
                            Error::protocol(format!("{} got a response for another type of write", W::NAME))
                        });
                    }
                    Err(status) => {
                        overload = (status.code() == tonic::Code::ResourceExhausted)
                            .then(|| status.message().to_owned());
                        reply = self.retry(W::NAME, queued, &status, deadline).await?;
                    }
                }
            }
        };
        match timeout_at(deadline, Box::pin(attempts)).await {
            Ok(response) => response,
            Err(_) => Err(Error::Unavailable {
                outcome: counts.outcome(),
                why: format!(
                    "{} got no response within {:?}; {}",
                    W::NAME,
                    self.handle.call_timeout(),
                    overload.unwrap_or_else(|| self.handle.core().topology.describe())
                ),
            }),
        }
    }

    /// Sends a write again after it failed with `status`, if that is safe and useful.
    async fn retry(
        &self,
        name: &str,
        mut queued: QueuedWrite,
        status: &Status,
        deadline: Instant,
    ) -> Result<oneshot::Receiver<Reply>, Error> {
        let failure = Failure::classify(status);
        // Whether a copy other than the one that just failed may have been executed.
        let may_have_executed = queued.counts.unknown_count() > 1;
        if !failure.may_be_executed() {
            queued.counts.record_not_executed();
        }
        match failure {
            Failure::Overloaded { retry_after } => {
                sleep(retry_after.mul_f64(1.0 + entropy::random_fraction())).await;
            }
            Failure::Redirected(_) | Failure::Ambiguous => {
                sleep(RETRY_AFTER.mul_f64(0.75 + entropy::random_fraction() / 2.0)).await;
            }
            // The cluster evicted the client or this request's cached result, so a new request id is needed.
            Failure::ClientUnknown | Failure::ResultEvicted => {
                if matches!(failure, Failure::ClientUnknown) {
                    self.handle
                        .core()
                        .request_ids
                        .on_client_evicted(&queued.request_id);
                }
                if may_have_executed {
                    return Err(Error::Unavailable {
                        outcome: Outcome::Unknown,
                        why: format!("{name}: the cluster evicted this client while the write was in flight"),
                    });
                }
                if queued.request_ids_used == REQUEST_IDS_MAX {
                    return Err(repeated_eviction_error(name));
                }
                queued.request_ids_used += 1;
                queued.request_id = self.handle.core().request_ids.next_id(deadline).await?;
            }
            Failure::Final(Error::Invalid { .. } | Error::Denied { .. }) | Failure::Protocol(_)
                if may_have_executed =>
            {
                return Err(Error::Unavailable {
                    outcome: Outcome::Unknown,
                    why: format!(
                        "an earlier attempt of {name} has an unknown outcome, and the retry failed: {}",
                        describe_status(status)
                    ),
                });
            }
            Failure::Final(error) | Failure::Protocol(error) => return Err(error),
        }
        self.submit(queued)
    }
}

/// The server would end the whole stream for such a write, which delays the others.
fn check_entries(write: &impl DeduplicatedWrite) -> Result<(), Error> {
    let limit = EntryLimit::of("/quorate.v1.Writes/Write", REQUEST_ENTRIES_MAX);
    let Some(limit) = limit.filter(|limit| limit.applies_to(write.encoded_len())) else {
        return Ok(());
    };
    let write = Some(write.clone().streamed());
    if limit.is_exceeded_by(&v1::WriteRequest { tag: 0, write }.encode_to_vec()) {
        let why = format!("has more than {REQUEST_ENTRIES_MAX} entries in its lists; send smaller requests");
        return Err(Error::invalid("request", why));
    }
    Ok(())
}

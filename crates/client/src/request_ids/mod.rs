//! Request ids, which let the client retry a write that the cluster then applies at most once.
//!
//! The client registers one random client id before its first write. Each write takes the next sequence number
//! and keeps it for all its attempts. The cluster caches the results above the client's *floor*, and responds
//! to a repeated number from that cache. It rejects a number below the floor, and any number of an unknown
//! client, without executing it.
//!
//! A number is *settled* when its [`RequestIdGuard`] is dropped: the caller has the response or has given up.
//! The floor is the lowest unsettled number. Callers wait while the numbers above the floor would exceed the
//! cluster's cache, so no result that is still needed is evicted.
//!
//! # Why no write is applied twice
//!
//! 1. A number belongs to one call and is never reused. All attempts carry it, so at most one is executed.
//! 2. An attempt may arrive after its call has ended. If the number was executed or is below the floor, the
//!    attempt is not executed. Otherwise it may be, once, and the caller was told that the outcome is unknown.
//! 3. After "client unknown" or "request forgotten", a write gets a new number only if a replica reported
//!    every earlier attempt as not executed. Otherwise the caller gets
//!    [`Outcome::Unknown`](crate::Outcome::Unknown).
//! 4. A cancelled attempt counts as possibly executed.
//!
//! This assumes that a replica that reports "not executed" never proposes the request, and that only
//! `Clients.Register` registers an id; this module never registers an id again once it was reported unknown.
//! It also assumes that no `Register` request is delayed for as long as the eviction of a client takes, since
//! it would bring the id back without its history.

mod sequences;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use prost::Message;
use prost::bytes::Bytes;
use quorate_api::v1;
use quorate_host::entropy;
use quorate_types::ClientId;
use quorate_types::limits::CLIENT_ANSWERS_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};
use tonic::Response;

use crate::call::{
    AttemptLog, CallOptions, Caller, Decode, Decoded, Effect, Stop, Target, check_size, decode, downcast,
    unary,
};
use crate::error::Error;
use crate::write_request::Unary;
use sequences::SequenceTracker;

/// Encodes a write with this request id.
type Encode<'a> = &'a (dyn Fn(v1::RequestId) -> Bytes + Sync);

/// New numbers that one write may take: each was answered by "client unknown" at once, and a cluster that goes on
/// like that is broken.
pub(crate) const REQUEST_IDS_MAX: u32 = 4;

/// Issues the request ids of one client, and sends unary writes with them.
#[derive(Debug)]
pub(crate) struct RequestIds {
    caller: Caller,
    current: Mutex<Option<Arc<Registered>>>,
    /// Who holds the permit registers; the others wait. A caller that gives up passes it on.
    turn: Semaphore,
}

/// A client id that the cluster knows, and its numbers.
#[derive(Debug)]
struct Registered {
    client: ClientId,
    sequences: Mutex<SequenceTracker>,
    /// How many numbers may be given until the floor rises. Closed when the cluster has forgotten the id.
    window: Semaphore,
}

/// The request id of one write. Dropping it settles the id.
#[derive(Debug)]
pub(crate) struct RequestIdGuard {
    registered: Arc<Registered>,
    sequence: u64,
}

impl RequestIds {
    pub(crate) fn new(caller: Caller) -> Self {
        Self {
            caller,
            current: Mutex::new(None),
            turn: Semaphore::new(1),
        }
    }

    /// The cluster does not know the client of `number` any more.
    pub(crate) fn forgotten(&self, number: &RequestIdGuard) {
        let mut current = lock(&self.current);
        if current
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &number.registered))
        {
            *current = None;
            number.registered.window.close();
        }
    }

    fn current(&self) -> Option<Arc<Registered>> {
        lock(&self.current).clone()
    }
}

impl Registered {
    fn new(client: ClientId, answers_max: u32) -> Self {
        let answers = usize::try_from(answers_max)
            .unwrap_or(usize::MAX)
            .min(CLIENT_ANSWERS_MAX);
        Self {
            client,
            sequences: Mutex::new(SequenceTracker::new()),
            // "Fewer than" that many; but one at least, or there would be no writes.
            window: Semaphore::new(answers.saturating_sub(1).max(1)),
        }
    }
}

impl RequestIdGuard {
    /// The request id for an attempt that leaves now.
    pub(crate) fn request_id(&self) -> v1::RequestId {
        v1::RequestId {
            client_id: self.registered.client.to_bytes().to_vec(),
            sequence: self.sequence,
            floor: lock(&self.registered.sequences).floor(),
        }
    }
}

impl Drop for RequestIdGuard {
    fn drop(&mut self) {
        let rise = lock(&self.registered.sequences).settle(self.sequence);
        self.registered
            .window
            .add_permits(usize::try_from(rise).unwrap_or(0));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RequestIds {
    /// Takes a number, registering first when need be. Waits while too many are open.
    pub(crate) async fn number(&self, deadline: Instant) -> Result<RequestIdGuard, Error> {
        loop {
            let registered = match self.current() {
                Some(registered) => registered,
                None => self.register(deadline).await?,
            };
            // Closed means forgotten in the meantime: register anew.
            let permit = registered.window.acquire().await.map(SemaphorePermit::forget);
            if permit.is_ok() {
                let sequence = lock(&registered.sequences).take();
                return Ok(RequestIdGuard { registered, sequence });
            }
        }
    }

    async fn register(&self, deadline: Instant) -> Result<Arc<Registered>, Error> {
        let _turn = self
            .turn
            .acquire()
            .await
            .map_err(|_| Error::protocol("the client's registration lock was closed"))?;
        if let Some(registered) = self.current() {
            return Ok(registered);
        }
        let client = ClientId(entropy::random_u128());
        let request = v1::RegisterRequest {
            client_id: client.to_bytes().to_vec(),
        };
        let call_timeout = deadline.saturating_duration_since(Instant::now());
        let options = CallOptions::new(
            "/quorate.v1.Clients/Register",
            Target::Leader,
            Effect::None,
            call_timeout,
        );
        let answer: v1::RegisterResponse = self.caller.call(options, &request).await?.into_inner();
        let registered = Arc::new(Registered::new(client, answer.answers_max));
        *lock(&self.current) = Some(Arc::clone(&registered));
        tracing::debug!(%client, "registered the client with the cluster");
        Ok(registered)
    }

    /// Makes a numbered write.
    pub(crate) async fn write<W>(&self, call_timeout: Duration, write: W) -> Result<W::Answer, Error>
    where
        W: Unary<Answer: Message + Default>,
    {
        check_size(&write)?;
        let options = CallOptions::new(W::PATH, Target::Leader, Effect::Numbered, call_timeout);
        let encode = |id| write.clone().numbered(id).encode_to_vec().into();
        let response = self.write_encoded(options, &encode, decode::<W::Answer>).await?;
        Ok(downcast(response.into_inner()))
    }

    fn write_encoded<'a>(
        &'a self,
        options: CallOptions,
        encode: Encode<'a>,
        decode: Decode,
    ) -> BoxFuture<'a, Result<Response<Decoded>, Error>> {
        Box::pin(async move {
            let mut attempt_log = options.attempt_log();
            let attempts = self.write_attempts(&options, &mut attempt_log, encode, decode);
            let response = timeout_at(options.deadline(), attempts).await;
            response.unwrap_or_else(|_| Err(self.caller.given_up(&options, &attempt_log)))
        })
    }

    async fn write_attempts(
        &self,
        options: &CallOptions,
        attempt_log: &mut AttemptLog,
        encode: Encode<'_>,
        decode: Decode,
    ) -> Result<Response<Decoded>, Error> {
        for _ in 0..REQUEST_IDS_MAX {
            let number = self.number(options.deadline()).await?;
            let attempt = |transport| unary(transport, options, encode(number.request_id()), decode);
            match self.caller.drive(options, attempt_log, attempt).await {
                Ok(answer) => return Ok(answer),
                Err(Stop::Error(error)) => return Err(error),
                Err(Stop::Unnumbered { client }) => {
                    if client {
                        self.forgotten(&number);
                    }
                    if attempt_log.may_be_executed() {
                        let why = "the cluster evicted this client while the write was in flight";
                        return Err(attempt_log.ended(options.name, why));
                    }
                }
            }
        }
        Err(never_known(options.name))
    }
}

/// The error for a write that has used up its numbers.
pub(crate) fn never_known(call: &str) -> Error {
    Error::protocol(format!(
        "{call}: the cluster registered this client and then rejected it as unknown, {REQUEST_IDS_MAX} times \
         in a row"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(registered: &Arc<Registered>) -> Option<RequestIdGuard> {
        registered.window.try_acquire().ok()?.forget();
        Some(RequestIdGuard {
            registered: Arc::clone(registered),
            sequence: lock(&registered.sequences).take(),
        })
    }

    #[test]
    fn fewer_numbers_are_open_than_the_cluster_keeps_answers() {
        for (answers_max, want) in [(0, 1), (1, 1), (2, 1), (8, 7), (1024, 1023), (u32::MAX, 1023)] {
            let registered = Arc::new(Registered::new(ClientId(1), answers_max));
            let open: Vec<RequestIdGuard> = std::iter::from_fn(|| number(&registered)).collect();
            assert_eq!(open.len(), want, "{answers_max}");
        }
    }

    #[test]
    fn the_span_above_the_floor_is_bounded_not_only_the_count() {
        let registered = Arc::new(Registered::new(ClientId(1), 4));
        let mut open: Vec<RequestIdGuard> = std::iter::from_fn(|| number(&registered)).collect();
        let oldest = open.remove(0);
        drop(open);
        assert!(
            number(&registered).is_none(),
            "the oldest still holds the floor down"
        );
        assert_eq!(oldest.request_id().floor, 1);
        drop(oldest);
        let next: Vec<RequestIdGuard> = std::iter::from_fn(|| number(&registered)).collect();
        let ids: Vec<_> = next.iter().map(|n| (n.sequence, n.request_id().floor)).collect();
        assert_eq!(ids, [(4, 4), (5, 4), (6, 4)]);
    }

    #[test]
    fn only_the_current_registration_is_forgotten() {
        let topology = Arc::new(crate::topology::Topology::new([], None));
        let request_ids = RequestIds::new(Caller { topology });
        let (old, new) = (Registered::new(ClientId(1), 4), Registered::new(ClientId(2), 4));
        let (old, new) = (Arc::new(old), Arc::new(new));
        *lock(&request_ids.current) = Some(Arc::clone(&new));
        request_ids.forgotten(&number(&old).expect("a number"));
        assert!(
            request_ids.current().is_some(),
            "an answer to an old number says nothing of the new id"
        );
        request_ids.forgotten(&number(&new).expect("a number"));
        assert!(request_ids.current().is_none());
        assert!(new.window.is_closed());
    }
}

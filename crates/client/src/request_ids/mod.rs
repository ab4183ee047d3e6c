//! Request ids, which let the client retry a write that the cluster then applies at most once.
//!
//! The client registers one random client id before its first write. Each write takes the next sequence
//! number and keeps it for all its attempts. The cluster caches the results from the client's *floor* (the
//! lowest number it still waits for), and responds to a repeated number from that cache. It rejects a number
//! below the floor, and any number of an unknown client, without executing it.
//!
//! A number is *settled* when its [`RequestIdGuard`] is dropped: the caller has the response or has given up.
//! The floor is the lowest unsettled number. Callers wait while the numbers above the floor would exceed the
//! cluster's cache, so no result that is still needed is evicted.
//!
//! # Why no write is applied twice
//!
//! 1. A number belongs to one call and is never reused. All attempts carry it, so at most one is executed.
//! 2. An attempt may arrive after its call has ended. If the number was executed or is below the floor, the
//!    attempt is not executed. Otherwise it may be executed once, and the caller has been given an unknown
//!    outcome.
//! 3. After its client id or cached result was evicted, a write gets a new number only if replicas reported
//!    every earlier attempt as not executed. Otherwise the caller gets
//!    [`Outcome::Unknown`](crate::Outcome::Unknown).
//! 4. A cancelled attempt counts as possibly executed.
//!
//! This assumes that a replica that reports "not executed" never proposes the request, and that only
//! `Clients.Register` registers an id; this module never registers an id again once it was reported unknown.
//! It also assumes that no `Register` request is delayed for as long as the eviction of a client takes, since
//! it would bring the id back without its history.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use prost::Message;
use prost::bytes::Bytes;
use quorate_api::v1;
use quorate_host::entropy;
use quorate_types::limits::CLIENT_RESULTS_MAX;
use quorate_types::{ClientId, SequenceTracker};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};
use tonic::Response;

use crate::call::{
    AnyResponse, AttemptLog, CallError, CallOptions, Caller, DecodeFn, SideEffect, Target, check_size,
    decode, downcast, unary,
};
use crate::error::Error;
use crate::write_request::UnaryWrite;

type Encode<'a> = &'a (dyn Fn(v1::RequestId) -> Bytes + Sync);

/// The most request ids that one write may use. A write gets a new id only after the cluster rejected its
/// last id as unknown, and a cluster that keeps doing so is broken.
pub(crate) const REQUEST_IDS_MAX: u32 = 4;

/// Issues the request ids of one client, and sends unary writes with them.
#[derive(Debug)]
pub(crate) struct RequestIds {
    caller: Caller,
    current: Mutex<Option<Arc<Registration>>>,
    /// The caller with the permit registers the client. The others wait, and one takes over if it gives up.
    register_lock: Semaphore,
}

#[derive(Debug)]
struct Registration {
    client: ClientId,
    sequences: Mutex<SequenceTracker>,
    /// One permit for each number that may be issued before the floor must rise. It is closed on eviction.
    window: Semaphore,
}

/// The request id of one write. Dropping it settles the id.
#[derive(Debug)]
pub(crate) struct RequestIdGuard {
    registered: Arc<Registration>,
    sequence: u64,
}

impl RequestIds {
    pub(crate) fn new(caller: Caller) -> Self {
        Self {
            caller,
            current: Mutex::new(None),
            register_lock: Semaphore::new(1),
        }
    }

    pub(crate) fn on_client_evicted(&self, id: &RequestIdGuard) {
        let mut current = lock(&self.current);
        if current
            .as_ref()
            .is_some_and(|registered| Arc::ptr_eq(registered, &id.registered))
        {
            *current = None;
            id.registered.window.close();
        }
    }

    fn current(&self) -> Option<Arc<Registration>> {
        lock(&self.current).clone()
    }
}

impl Registration {
    fn new(client: ClientId, results_max: u32) -> Self {
        let cached_results = usize::try_from(results_max)
            .unwrap_or(usize::MAX)
            .min(CLIENT_RESULTS_MAX);
        Self {
            client,
            sequences: Mutex::default(),
            // Stay below the size of the cluster's cache, but allow at least one write.
            window: Semaphore::new(cached_results.saturating_sub(1).max(1)),
        }
    }
}

impl RequestIdGuard {
    /// The request id for an attempt that is sent now, with the current floor.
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
    /// Takes the next request id, and registers the client first if necessary. Waits while too many ids are
    /// unsettled.
    pub(crate) async fn next_id(&self, deadline: Instant) -> Result<RequestIdGuard, Error> {
        loop {
            let registered = match self.current() {
                Some(registered) => registered,
                None => self.register(deadline).await?,
            };
            // A closed window means that the client was evicted meanwhile, so register again.
            let permit = registered.window.acquire().await.map(SemaphorePermit::forget);
            if permit.is_ok() {
                let sequence = lock(&registered.sequences).issue();
                return Ok(RequestIdGuard { registered, sequence });
            }
        }
    }

    async fn register(&self, deadline: Instant) -> Result<Arc<Registration>, Error> {
        let _permit = self
            .register_lock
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
            SideEffect::None,
            call_timeout,
        );
        let response: v1::RegisterResponse = self.caller.call(options, &request).await?.into_inner();
        let registered = Arc::new(Registration::new(client, response.answers_max));
        *lock(&self.current) = Some(Arc::clone(&registered));
        tracing::debug!(%client, "registered the client with the cluster");
        Ok(registered)
    }

    pub(crate) async fn write<W>(&self, call_timeout: Duration, write: W) -> Result<W::Answer, Error>
    where
        W: UnaryWrite<Answer: Message + Default>,
    {
        check_size(&write)?;
        let options = CallOptions::new(W::PATH, Target::Leader, SideEffect::Deduplicated, call_timeout);
        let encode = |id| write.clone().with_request_id(id).encode_to_vec().into();
        let response = self.write_encoded(options, &encode, decode::<W::Answer>).await?;
        Ok(downcast(response.into_inner()))
    }

    /// Like [`Self::write`], for a method that the `Writes` stream does not have.
    pub(crate) async fn write_to<M: Message, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        call_timeout: Duration,
        request: impl Fn(Option<v1::RequestId>) -> M + Sync,
    ) -> Result<R, Error> {
        check_size(&request(None))?;
        let options = CallOptions::new(path, Target::Leader, SideEffect::Deduplicated, call_timeout);
        let encode = |id| request(Some(id)).encode_to_vec().into();
        let response = self.write_encoded(options, &encode, decode::<R>).await?;
        Ok(downcast(response.into_inner()))
    }

    fn write_encoded<'a>(
        &'a self,
        options: CallOptions,
        encode: Encode<'a>,
        decode: DecodeFn,
    ) -> BoxFuture<'a, Result<Response<AnyResponse>, Error>> {
        Box::pin(async move {
            let mut attempt_log = options.attempt_log();
            let attempts = self.write_attempts(&options, &mut attempt_log, encode, decode);
            let response = timeout_at(options.deadline(), attempts).await;
            response.unwrap_or_else(|_| Err(self.caller.timeout_error(&options, &attempt_log)))
        })
    }

    async fn write_attempts(
        &self,
        options: &CallOptions,
        attempt_log: &mut AttemptLog,
        encode: Encode<'_>,
        decode: DecodeFn,
    ) -> Result<Response<AnyResponse>, Error> {
        for _ in 0..REQUEST_IDS_MAX {
            let id = self.next_id(options.deadline()).await?;
            let attempt = |transport| unary(transport, options, encode(id.request_id()), decode);
            match self.caller.retry_loop(options, attempt_log, attempt).await {
                Ok(response) => return Ok(response),
                Err(CallError::Error(error)) => return Err(error),
                Err(CallError::RequestIdRejected { client_unknown }) => {
                    if client_unknown {
                        self.on_client_evicted(&id);
                    }
                    if attempt_log.may_be_executed() {
                        let why = "the cluster evicted this client while the write was in flight";
                        return Err(attempt_log.unretryable_error(options.name, why));
                    }
                }
            }
        }
        Err(repeated_eviction_error(options.name))
    }
}

pub(crate) fn repeated_eviction_error(call: &str) -> Error {
    Error::protocol(format!(
        "{call}: the cluster registered this client and then rejected it as unknown, {REQUEST_IDS_MAX} times \
         in a row"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn try_next_id(registered: &Arc<Registration>) -> Option<RequestIdGuard> {
        registered.window.try_acquire().ok()?.forget();
        Some(RequestIdGuard {
            registered: Arc::clone(registered),
            sequence: lock(&registered.sequences).issue(),
        })
    }

    #[test]
    fn unsettled_ids_are_limited_by_the_size_of_the_result_cache() {
        for (results_max, want) in [(0, 1), (1, 1), (2, 1), (8, 7), (1024, 1023), (u32::MAX, 1023)] {
            let registered = Arc::new(Registration::new(ClientId(1), results_max));
            let unsettled: Vec<RequestIdGuard> = std::iter::from_fn(|| try_next_id(&registered)).collect();
            assert_eq!(unsettled.len(), want, "{results_max}");
        }
    }

    #[test]
    fn one_old_unsettled_id_blocks_new_ids_even_if_the_later_ids_are_settled() {
        let registered = Arc::new(Registration::new(ClientId(1), 4));
        let mut unsettled: Vec<RequestIdGuard> = std::iter::from_fn(|| try_next_id(&registered)).collect();
        let oldest = unsettled.remove(0);
        drop(unsettled);
        assert!(
            try_next_id(&registered).is_none(),
            "the oldest id is unsettled, so the floor cannot rise"
        );
        assert_eq!(oldest.request_id().floor, 1);
        drop(oldest);
        let next: Vec<RequestIdGuard> = std::iter::from_fn(|| try_next_id(&registered)).collect();
        let ids: Vec<_> = next.iter().map(|n| (n.sequence, n.request_id().floor)).collect();
        assert_eq!(ids, [(4, 4), (5, 4), (6, 4)]);
    }

    #[test]
    fn an_eviction_affects_only_the_registration_that_it_names() {
        let topology = Arc::new(crate::topology::Topology::new(
            [],
            crate::login::Authentication::None,
        ));
        let request_ids = RequestIds::new(Caller { topology });
        let old = Arc::new(Registration::new(ClientId(1), 4));
        let new = Arc::new(Registration::new(ClientId(2), 4));
        *lock(&request_ids.current) = Some(Arc::clone(&new));
        request_ids.on_client_evicted(&try_next_id(&old).expect("a request id"));
        assert!(
            request_ids.current().is_some(),
            "the rejection of an old client id does not affect the new one"
        );
        request_ids.on_client_evicted(&try_next_id(&new).expect("a request id"));
        assert!(request_ids.current().is_none());
        assert!(new.window.is_closed());
    }
}

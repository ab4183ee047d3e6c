//! [`Call`], through which the handler of a leader service writes.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use prost::Message;
use quorate_host::request::{Fact, note};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::responses::{Slot, response_lost};
use crate::leader_guard::LeaderGuard;
use crate::leader_transact::CallOptions;
use crate::store::error::StoreError;
use crate::store::transaction::Transaction;

/// For a caller without a deadline. No caller gets more, so this bounds the queue of transactions.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// One call of a service that was added with [`Builder::leader_service`](crate::Builder::leader_service).
#[derive(Clone)]
pub struct Call {
    pub(super) leader: LeaderGuard,
    /// Set if the caller has a deadline.
    pub(super) deadline: Option<Instant>,
    /// Gone once the handler has responded.
    pub(super) state: Weak<Mutex<CallState>>,
}

pub(super) struct CallState {
    pub(super) slot: Option<Arc<Slot>>,
    /// What the resumable transaction of an earlier attempt has returned.
    stored_value: Option<Vec<u8>>,
    pub(super) may_have_committed: AtomicBool,
}

impl Call {
    /// Returns the call of a handler's request. Fails if the request did not come through a leader service.
    pub fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let call = request.extensions().get::<Self>().cloned();
        call.ok_or_else(|| Status::internal("this service was not added with Builder::leader_service"))
    }

    /// The leadership under which the call was admitted. A majority confirmed it after the call arrived, so
    /// views and [`KeyStore::read_local`](crate::KeyStore::read_local) are up to date for this call.
    #[must_use]
    pub fn leader(&self) -> &LeaderGuard {
        &self.leader
    }

    /// Names what the call is about, such as a key, in the log's lines for a slow or audited request. Call it from the
    /// handler's own task, and never with a secret.
    pub fn set_subject(&self, subject: &str) {
        note(Fact::Subject(subject));
    }

    /// Runs `body` as [`LeaderGuard::transact`] does, and returns its response, which the handler must return as it is.
    ///
    /// If the call has a request id, the same transaction stores the response. A resent call then gets it from
    /// any later leader, and the handler does not run again. An error is not stored. A call commits once.
    /// Code after this call may therefore never run. If it must, use [`Self::transact_resumable`].
    ///
    /// If the transactions before it leave too little of the caller's deadline, it fails with `RESOURCE_EXHAUSTED`
    /// and writes nothing.
    pub async fn transact<M: Message>(
        &self,
        body: impl FnMut(&mut Transaction<'_>) -> Result<M, Status> + Send,
    ) -> Result<Response<M>, Status> {
        let state = self.lock_uncommitted().await?;
        // The earlier attempt took another path through the handler, or ran in another build.
        if state.stored_value.is_some() {
            return Err(response_lost());
        }
        self.commit(state, body, Slot::put_response)
            .await
            .map(Response::new)
    }

    /// Like [`Self::transact`], for a handler that has more to do after its commit, such as a wait for its workers.
    /// `body` returns what that step needs: any message, or a plain `u64`, `String` or `()`.
    ///
    /// If the call has a request id, the transaction stores that value instead of a response. A resent call runs the
    /// handler again from its start, and here gets the stored value without running `body`. So the caller gets no
    /// response until one attempt has reached the handler's end. If the caller gives up, nothing finishes the step.
    ///
    /// All that the handler does outside `body` must be safe to repeat, including writes through [`Self::leader`].
    /// Check the state inside `body`, because a resend sees the writes of the first attempt.
    ///
    /// ```no_run
    /// # use tonic::{Response, Status};
    /// # async fn wait_until_flushed(barrier: u64) {}
    /// const BARRIERS: quorate::Table<u64> = quorate::Table::new("barriers");
    /// # async fn flush(call: quorate::Call) -> Result<Response<u64>, Status> {
    /// let barrier = call.transact_resumable(|tx| {
    ///     let barrier = tx.id()?;
    ///     tx.put(BARRIERS, "orders", &barrier);
    ///     Ok(barrier)
    /// }).await?;
    /// wait_until_flushed(barrier).await;
    /// Ok(Response::new(barrier))
    /// # }
    /// ```
    pub async fn transact_resumable<M: Message + Default>(
        &self,
        body: impl FnMut(&mut Transaction<'_>) -> Result<M, Status> + Send,
    ) -> Result<M, Status> {
        let state = self.lock_uncommitted().await?;
        let Some(value) = &state.stored_value else {
            return self.commit(state, body, Slot::put_value).await;
        };
        state.may_have_committed.store(true, Relaxed);
        M::decode(value.as_slice()).map_err(|error| {
            Status::internal(format!(
                "an earlier attempt of the call stored another type: {error}"
            ))
        })
    }

    /// `store` adds the encoded result to the transaction, if the call has a request id.
    async fn commit<M: Message>(
        &self,
        state: OwnedMutexGuard<CallState>,
        mut body: impl FnMut(&mut Transaction<'_>) -> Result<M, Status> + Send,
        store: fn(&Slot, &mut Transaction<'_>, Vec<u8>),
    ) -> Result<M, Status> {
        let state = Arc::new(state);
        // This keeps the slot locked until the write is decided.
        let locked = Arc::clone(&state);
        let on_commit = Arc::new(move || locked.may_have_committed.store(true, Relaxed));
        let run = |tx: &mut Transaction<'_>| {
            let result = body(tx)?;
            if let Some(slot) = &state.slot {
                store(slot, tx, result.encode_to_vec());
            }
            Ok(result)
        };
        let deadline = self.deadline.or_else(|| Some(Instant::now() + TIMEOUT_MAX));
        self.leader
            .transact_with(run, Some(CallOptions { deadline, on_commit }))
            .await
    }

    async fn lock_uncommitted(&self) -> Result<OwnedMutexGuard<CallState>, StoreError> {
        let misuse = || StoreError::Invalid("a call can commit only once, and before it responds".to_owned());
        let state = self.state.upgrade().ok_or_else(misuse)?.lock_owned().await;
        if state.may_have_committed.load(Relaxed) {
            return Err(misuse());
        }
        Ok(state)
    }
}

impl CallState {
    pub(super) fn new(slot: Option<Arc<Slot>>, stored_value: Option<Vec<u8>>) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            slot,
            stored_value,
            may_have_committed: AtomicBool::new(false),
        }))
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("leader", &self.leader)
            .finish_non_exhaustive()
    }
}

//! [`Call`], through which the handler of a leader service writes.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use prost::Message;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::responses::Slot;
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

    /// Runs `body` as [`LeaderGuard::transact`] does, and returns its response, which the handler must return as it is.
    ///
    /// If the call has a request id, the same transaction stores the response. A resent call then gets it from
    /// any later leader, and the handler does not run again. An error is not stored. A call commits once.
    ///
    /// If the transactions before it leave too little of the caller's deadline, it fails with `RESOURCE_EXHAUSTED`
    /// and writes nothing.
    pub async fn transact<M: Message>(
        &self,
        mut body: impl FnMut(&mut Transaction<'_>) -> Result<M, Status> + Send,
    ) -> Result<Response<M>, Status> {
        let state = Arc::new(self.lock_uncommitted().await?);
        // This keeps the slot locked until the write is decided.
        let locked = Arc::clone(&state);
        let on_commit = Arc::new(move || locked.may_have_committed.store(true, Relaxed));
        let respond = |tx: &mut Transaction<'_>| {
            let response = body(tx)?;
            if let Some(slot) = &state.slot {
                slot.put_response(tx, response.encode_to_vec());
            }
            Ok(Response::new(response))
        };
        let deadline = self.deadline.or_else(|| Some(Instant::now() + TIMEOUT_MAX));
        self.leader
            .transact_with(respond, Some(CallOptions { deadline, on_commit }))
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
    pub(super) fn new(slot: Option<Arc<Slot>>) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            slot,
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

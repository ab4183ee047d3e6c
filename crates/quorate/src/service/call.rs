//! [`Call`], through which the handler of a leader service writes.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use prost::Message;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use super::responses::Slot;
use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::txn::Txn;

const SETTLE_INTERVAL: Duration = Duration::from_millis(50);

/// One call of a service that was added with [`Builder::leader_service`](crate::Builder::leader_service).
#[derive(Clone)]
pub struct Call {
    pub(super) leader: LeaderGuard,
    /// Gone once the handler has responded.
    pub(super) state: Weak<Mutex<CallState>>,
}

pub(super) struct CallState {
    pub(super) slot: Option<Slot>,
    pub(super) may_have_committed: bool,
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

    /// Commits `txn` as [`LeaderGuard::txn`] does, and returns `response`, which the handler must return as it is.
    ///
    /// If the call has a request id, the same transaction stores the response. A resent call then gets it from
    /// any later leader, and the handler does not run again. A call commits once; after
    /// [`StoreError::Conflict`] it may try again.
    pub async fn commit<M: Message>(&self, txn: Txn, response: M) -> Result<Response<M>, StoreError> {
        self.commit_encoded(txn, response.encode_to_vec()).await?;
        Ok(Response::new(response))
    }

    async fn commit_encoded(&self, txn: Txn, response: Vec<u8>) -> Result<u64, StoreError> {
        let misuse = || StoreError::Invalid("a call can commit only once, and before it responds".to_owned());
        let mut state = self.state.upgrade().ok_or_else(misuse)?.lock_owned().await;
        if state.may_have_committed {
            return Err(misuse());
        }
        // A call that frees space must work in a full store, although its response takes some.
        let frees_space = txn.only_deletes();
        if !frees_space {
            self.leader.store().check_quota(&txn)?;
        }
        let txn = match &state.slot {
            Some(slot) => slot.with_response(txn, response),
            None => txn,
        };
        let leader = self.leader.clone();
        // A task of its own keeps the slot locked until the write is decided, even if the caller leaves.
        let committed = tokio::spawn(async move {
            let result = leader.commit(txn, frees_space).await;
            state.may_have_committed = matches!(result, Ok(_) | Err(StoreError::OutcomeUnknown));
            if result == Err(StoreError::OutcomeUnknown) && state.slot.is_some() {
                settle(&leader).await;
            }
            result
        });
        committed.await.unwrap_or(Err(StoreError::OutcomeUnknown))
    }
}

/// Waits until this leader's earlier writes are decided, or have become the concern of a later term.
async fn settle(leader: &LeaderGuard) {
    let stopped = &leader.store().stopped;
    while !stopped.is_cancelled()
        && !matches!(leader.txn(Txn::new()).await, Ok(_) | Err(StoreError::NotLeader))
    {
        sleep(SETTLE_INTERVAL).await;
    }
}

impl CallState {
    pub(super) fn new(slot: Option<Slot>) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            slot,
            may_have_committed: false,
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

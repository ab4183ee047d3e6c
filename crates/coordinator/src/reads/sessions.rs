//! Reads of sessions and their leases.

use quorate_state::{Page, PageRequest};
use quorate_types::Epoch;

use crate::lease::{self, Lease};
use crate::object_id::LeaseId;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::{self, Session, WorkerKind};
use crate::state::CoordinatorState;

impl CoordinatorState {
    /// A live session by its id.
    pub fn session(&self, id: LeaseId) -> Option<Session> {
        session::get(&self.metadata.rows, id)
    }

    /// The live session of a worker.
    pub fn session_of(&self, kind: WorkerKind, name: &str) -> Option<Session> {
        session::of_worker(&self.metadata.rows, kind, name)
    }

    /// Like [`Self::session`], but also finds the sessions of pools.
    pub fn any_session(&self, id: LeaseId) -> Option<Session> {
        self.session(id).or_else(|| self.pool_of_session(id)?.session(id))
    }

    /// Whether this session and epoch are current, and so not fenced.
    pub fn session_is_live(&self, id: LeaseId, epoch: Epoch) -> bool {
        let is_live = |state: &Self| session::is_live(&state.metadata.rows, id, epoch);
        is_live(self) || self.pool_of_session(id).is_some_and(|pool| is_live(&pool))
    }

    /// Lists the sessions of one kind or of all, ordered by kind and name.
    pub fn list_sessions(
        &self,
        kind: Option<WorkerKind>,
        page: &PageRequest,
    ) -> Result<Page<Session>, Rejection> {
        session::list(&self.metadata.rows, kind, page)
    }

    /// A lease by its id.
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        lease::get(&self.metadata.rows, id)
    }

    /// All session leases, in id order. A new leader starts a timer for each.
    pub fn leases(&self) -> impl Iterator<Item = Lease> + use<'_> {
        lease::all(&self.metadata.rows)
    }
}

//! Reads of sessions, leases and clients.

use quorate_types::{ClientId, Epoch};

use super::Image;
use crate::answer;
use crate::clients::IdleClient;
use crate::domain::session::{self, Session, WorkerKind};
use crate::lease::{self, Lease};
use crate::object_id::LeaseId;
use crate::page::{Page, PageRequest};
use crate::refusal::Refusal;
use crate::reply::Outcome;

impl Image {
    /// A live session by its id.
    #[must_use]
    pub fn session(&self, id: LeaseId) -> Option<Session> {
        session::get(&self.state.meta, id)
    }

    /// The live session of a worker.
    #[must_use]
    pub fn session_of(&self, kind: WorkerKind, name: &str) -> Option<Session> {
        session::of_worker(&self.state.meta, kind, name)
    }

    /// Whether this session and epoch are current, and so not fenced.
    #[must_use]
    pub fn session_is_live(&self, id: LeaseId, epoch: Epoch) -> bool {
        session::is_live(&self.state.meta, id, epoch)
    }

    /// Lists the sessions of one kind or of all, ordered by kind and name.
    ///
    /// # Errors
    /// A rejection if the page request is invalid.
    pub fn list_sessions(
        &self,
        kind: Option<WorkerKind>,
        page: &PageRequest,
    ) -> Result<Page<Session>, Refusal> {
        session::list(&self.state.meta, kind, page)
    }

    /// A lease by its id.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        lease::get(&self.state.meta, id)
    }

    /// All session leases, in id order. A new leader starts a timer for each.
    pub fn leases(&self) -> impl Iterator<Item = Lease> + use<'_> {
        lease::all(&self.state.meta)
    }

    /// Whether a client is registered.
    #[must_use]
    pub fn is_registered(&self, client: ClientId) -> bool {
        self.state.clients.get(client).is_some()
    }

    /// The cached result of a request; `None` if there is none, or the client has acknowledged it.
    #[must_use]
    pub fn remembered(&self, client: ClientId, sequence: u64) -> Option<Outcome> {
        answer::decode(self.state.clients.get(client)?.answers.get(&sequence)?)
    }

    /// The clients that the leader should evict: those idle for too long in log time, and the least recently
    /// used above the limit. Returns no more than one command may evict. Scans all clients, so do not call it
    /// for every entry.
    #[must_use]
    pub fn clients_to_evict(&self) -> Vec<IdleClient> {
        self.state.clients.to_evict(self.state.log_time)
    }
}

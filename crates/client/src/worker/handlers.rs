//! The handlers that an application gives to its worker, and their arguments and results.

use futures_util::future::BoxFuture;
use quorate_api::v1;
use quorate_types::Epoch;

use crate::assignments::Shard;
use crate::client::Client;
use crate::error::Error;

/// The error type of handlers. Any error or string converts to it with `?`.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// Identifies a worker's session. Pass it with every write that the worker makes; the cluster rejects writes
/// from an earlier session. Other systems need the assignment's [token](Self::token) instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence {
    /// The session id.
    pub session_id: u64,
    /// The session's epoch.
    pub epoch: Epoch,
}

impl Fence {
    /// Fetches the fencing token of an assignment, which is higher than that of every earlier owner of the same work.
    /// Returns `None` if this session does not own it. A query node that takes over from another becomes the owner
    /// only after its handler has returned.
    pub async fn token(self, client: &Client, assignment: &v1::Assignment) -> Result<Option<u64>, Error> {
        let request = v1::GetTokensRequest {
            session_id: self.session_id,
            epoch: self.epoch.0,
            work: assignment.work.into_iter().collect(),
        };
        let tokens = client.workers().get_tokens(request).await?.tokens;
        Ok(tokens.into_iter().find(|token| *token != 0))
    }
}

/// The result of taking an assignment, which means starting to serve it.
#[derive(Debug, Clone, PartialEq)]
pub enum Taken {
    /// The worker holds the assignment.
    Held,
    /// For an index task: the index is built and the task is complete.
    Built(v1::BuiltIndex),
}

impl From<()> for Taken {
    fn from((): ()) -> Self {
        Self::Held
    }
}

impl From<v1::BuiltIndex> for Taken {
    fn from(built: v1::BuiltIndex) -> Self {
        Self::Built(built)
    }
}

type OnAssign =
    dyn Fn(v1::Assignment, Fence) -> BoxFuture<'static, Result<Taken, HandlerError>> + Send + Sync;
type OnLead = dyn Fn(Shard, Fence) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync;
type OnRevoke = dyn Fn(v1::Assignment) -> BoxFuture<'static, ()> + Send + Sync;
type OnFenced = dyn Fn() -> BoxFuture<'static, ()> + Send + Sync;

pub(super) struct Handlers {
    pub(super) on_assign: Box<OnAssign>,
    /// If `None`, `on_assign` takes shards like any other assignment.
    pub(super) on_lead: Option<Box<OnLead>>,
    pub(super) on_revoke: Box<OnRevoke>,
    pub(super) on_fenced: Box<OnFenced>,
}

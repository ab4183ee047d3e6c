//! The handle.
//!
//! Promises: cheap to clone; all clones share connections, the knowledge of the leader and the numbering of writes.
//! Dropping the last one, and the last [`Session`](crate::Session), [`Writes`] and [`Watch`] made from it, ends all
//! tasks. Left out on purpose: the calls themselves, which stand with their services.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Response;

use crate::builder::Builder;
use crate::call::{Effect, Plan, Target};
use crate::catalog::Catalog;
use crate::cluster::Cluster;
use crate::core::{Core, Handle};
use crate::data::Data;
use crate::error::{Error, Outcome};
use crate::ids::Ids;
use crate::indexes::Indexes;
use crate::numbered::Unary;
use crate::query::Query;
use crate::root::Root;
use crate::session::{OpenSession, Sessions};
use crate::snapshots::Snapshots;
use crate::stale::StaleRoot;
use crate::timestamps::Timestamps;
use crate::topology::Leader;
use crate::watch::{OnCompaction, Watch};
use crate::workers::Workers;
use crate::writes::Writes;

/// Longest deadline of a call; a longer one is cut, so that sums of times stay in range.
const DEADLINE_MAX: Duration = Duration::from_secs(24 * 3600);

/// A handle to a Quorate cluster.
///
/// Cloning is cheap: clones share their connections, cached leader and request ids. Background tasks stop
/// when the last clone is dropped, along with every [`Session`](crate::Session), [`Writes`] and [`Watch`]
/// created from it.
#[derive(Debug, Clone)]
pub struct Client {
    handle: Arc<Handle>,
    deadline: Duration,
}

impl Client {
    pub(crate) fn new(core: Arc<Core>, deadline: Duration) -> Self {
        Self {
            handle: Arc::new(Handle { core }),
            deadline: deadline.min(DEADLINE_MAX),
        }
    }

    /// Creates a client with default settings. `seeds` are `host:port` addresses of replicas.
    ///
    /// # Errors
    /// See [`Builder::connect`].
    pub fn connect<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Result<Self, Error> {
        Self::builder(seeds).connect()
    }

    /// Returns a builder for a client. `seeds` are `host:port` addresses of replicas, and host names are
    /// resolved on every connection attempt. One reachable seed is enough; the client discovers the other
    /// replicas from it.
    pub fn builder<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Builder {
        Builder::new(seeds.into_iter().map(Into::into).collect())
    }

    /// Returns a handle to the same client whose calls use this timeout, capped at one day.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self {
            handle: Arc::clone(&self.handle),
            deadline: deadline.min(DEADLINE_MAX),
        }
    }

    /// Subscribes to the current leader as this client knows it; `None` while no leader is known.
    #[must_use]
    pub fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.core().topology.leaders()
    }

    /// Returns the last known members of the cluster; empty until a replica has responded.
    #[must_use]
    pub fn members(&self) -> Vec<v1::MemberInfo> {
        self.core().topology.members()
    }

    /// Waits until a leader responds, and returns it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the deadline expires. The message gives the state of each address.
    pub async fn ready(&self) -> Result<Leader, Error> {
        let topology = &self.core().topology;
        let mut views = topology.views();
        let found = views.wait_for(|view| view.closed || view.leader.is_some());
        let found = match timeout(self.deadline, found).await {
            Ok(Ok(view)) if !view.closed => view.believed.clone(),
            Ok(_) => return Err(Error::closed(Outcome::NotExecuted)),
            Err(_) => None,
        };
        found.ok_or_else(|| Error::Unavailable {
            outcome: Outcome::NotExecuted,
            why: format!(
                "no leader responded within {:?}; {}",
                self.deadline,
                topology.describe()
            ),
        })
    }

    /// Returns a handle for catalog writes and linearizable reads.
    #[must_use]
    pub fn root(&self) -> Root {
        Root::new(self.clone())
    }

    /// Returns a handle for catalog reads from any replica, which may be stale.
    #[must_use]
    pub fn stale_root(&self) -> StaleRoot {
        StaleRoot::new(self.clone())
    }

    /// Returns the in-memory catalog cache. Must be called inside a tokio runtime.
    #[must_use]
    pub fn catalog(&self) -> Catalog {
        Catalog::new(self.clone())
    }

    /// Returns a handle for loading collections and managing resource groups.
    #[must_use]
    pub fn query(&self) -> Query {
        Query::new(self.clone())
    }

    /// Returns a handle for segments and channels.
    #[must_use]
    pub fn data(&self) -> Data {
        Data::new(self.clone())
    }

    /// Returns a handle for allocating unique ids.
    #[must_use]
    pub fn ids(&self) -> Ids {
        Ids::new(self.clone())
    }

    /// Returns a handle for collection indexes.
    #[must_use]
    pub fn indexes(&self) -> Indexes {
        Indexes::new(self.clone())
    }

    /// Returns a handle for allocating timestamps that increase across the cluster.
    #[must_use]
    pub fn timestamps(&self) -> Timestamps {
        Timestamps::new(self.clone())
    }

    /// Returns a handle for replica status, leadership transfer and membership changes.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster::new(self.clone())
    }

    /// Returns a handle for taking backups.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots {
        Snapshots::new(self.clone())
    }

    /// Returns a handle for listing worker sessions.
    #[must_use]
    pub fn sessions(&self) -> Sessions {
        Sessions::new(self.clone())
    }

    /// Returns a handle for inspecting and controlling worker assignments.
    #[must_use]
    pub fn workers(&self) -> Workers {
        Workers::new(self.clone())
    }

    /// Prepares a session for `worker`; [`OpenSession::open`] opens it. `ttl` must be between 1 second and 1
    /// day.
    #[must_use]
    pub fn session(&self, worker: v1::Worker, ttl: Duration) -> OpenSession {
        OpenSession::new(self.clone(), worker, ttl)
    }

    /// Creates a write stream, for high write throughput.
    #[must_use]
    pub fn writes(&self) -> Writes {
        Writes::new(self.clone())
    }

    /// Creates a watch. No request is sent until the watch is polled.
    #[must_use]
    pub fn watch(&self, request: v1::WatchRequest, on_compaction: OnCompaction) -> Watch {
        Watch::new(self.clone(), request, on_compaction)
    }

    /// Stops and joins all background tasks, including those of the client's other handles. Calls in flight
    /// fail with [`Error::Unavailable`]. Close sessions first, or they end as if the worker had crashed.
    pub async fn close(self) {
        self.core().close().await;
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }

    pub(crate) fn patience(&self) -> Duration {
        self.deadline
    }

    pub(crate) async fn write<W>(&self, write: W) -> Result<W::Answer, Error>
    where
        W: Unary<Answer: prost::Message + Default>,
    {
        self.core().write(self.deadline, write).await
    }

    /// A linearizable read, from the leader.
    pub(crate) async fn read<Q, A>(&self, path: &'static str, message: Q) -> Result<A, Error>
    where
        Q: prost::Message,
        A: prost::Message + Default + 'static,
    {
        let plan = Plan::new(path, Target::Leader, Effect::None, self.deadline);
        let answer: Response<A> = self.core().call(plan, &message).await?;
        Ok(answer.into_inner())
    }
}

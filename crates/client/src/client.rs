//! [`Client`], the entry point to all services.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_api::v1;
use quorate_types::ClusterId;
use tokio::sync::watch;

use crate::catalog::{Catalog, CatalogSync};
use crate::cluster::Cluster;
use crate::core::Core;
use crate::data::Data;
use crate::error::Error;
use crate::handle::Handle;
use crate::ids::Ids;
use crate::indexes::Indexes;
use crate::leader_channel::LeaderChannel;
use crate::pool::Pool;
use crate::query::Query;
use crate::range_batcher::RangeBatcher;
use crate::roles::Roles;
use crate::root::Root;
use crate::session::{OpenSession, Sessions};
use crate::snapshots::Snapshots;
use crate::stale::StaleRoot;
use crate::timestamps::Timestamps;
use crate::topology::Leader;
use crate::watch::{OnCompaction, Watch};
use crate::workers::Workers;
use crate::writes::Writes;

/// A handle to a Quorate cluster.
///
/// Cloning is cheap: clones share their connections, cached leader and request ids. Background tasks stop
/// when the last clone is dropped, along with every [`Session`](crate::Session), [`Writes`] and [`Watch`]
/// created from it.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) handle: Handle,
    lazy: Arc<LazyTasks>,
}

/// Background tasks that all clones share, each started on first use.
#[derive(Debug, Default)]
struct LazyTasks {
    timestamps: Arc<OnceLock<RangeBatcher>>,
    ids: Arc<OnceLock<RangeBatcher>>,
    catalog: OnceLock<Arc<CatalogSync>>,
}

impl Client {
    pub(crate) fn new(core: Arc<Core>, deadline: Duration) -> Self {
        Self {
            handle: Handle::new(core, deadline),
            lazy: Arc::default(),
        }
    }

    /// Returns a handle to the same client whose calls use this timeout, capped at one day.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self {
            handle: self.handle.with_call_timeout(deadline),
            lazy: Arc::clone(&self.lazy),
        }
    }

    /// Subscribes to the current leader as this client knows it; `None` while no leader is known.
    #[must_use]
    pub fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.handle.leader()
    }

    /// Returns a channel on which any client that tonic has generated follows the leader.
    #[must_use]
    pub fn leader_channel(&self) -> LeaderChannel {
        LeaderChannel::new(self.handle.clone())
    }

    /// Returns the last known members of the cluster; empty until a replica has responded.
    #[must_use]
    pub fn members(&self) -> Vec<v1::MemberInfo> {
        self.handle.core().topology.members()
    }

    /// Returns the id of the only cluster that this client uses: the first that has responded.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.handle.core().topology.cluster_id()
    }

    /// Waits until a leader responds, and returns it. Fails with [`Error::Unavailable`] if the deadline
    /// expires. The message gives the state of each address.
    pub async fn ready(&self) -> Result<Leader, Error> {
        self.handle.wait_for_leader().await
    }

    /// Returns a handle for catalog writes and linearizable reads, as in Milvus' RootCoord.
    #[must_use]
    pub fn root(&self) -> Root {
        Root::new(self.handle.clone())
    }

    /// Returns a handle for catalog reads from any replica, which may be stale.
    #[must_use]
    pub fn stale_root(&self) -> StaleRoot {
        StaleRoot::new(self.handle.clone())
    }

    /// Returns the in-memory catalog cache. Must be called inside a tokio runtime.
    #[must_use]
    pub fn catalog(&self) -> Catalog {
        let start = || Arc::new(CatalogSync::start(self.handle.core()));
        Catalog::new(
            self.handle.clone(),
            Arc::clone(self.lazy.catalog.get_or_init(start)),
        )
    }

    /// Returns a handle for loading collections and managing resource groups.
    #[must_use]
    pub fn query(&self) -> Query {
        Query::new(self.handle.clone())
    }

    /// Returns a handle for segments and channels.
    #[must_use]
    pub fn data(&self) -> Data {
        Data::new(self.handle.clone())
    }

    /// Returns a handle for allocating unique ids.
    #[must_use]
    pub fn ids(&self) -> Ids {
        Ids::new(self.handle.clone(), Arc::clone(&self.lazy.ids))
    }

    /// Returns a handle for collection indexes.
    #[must_use]
    pub fn indexes(&self) -> Indexes {
        Indexes::new(self.handle.clone())
    }

    /// Returns a handle for allocating timestamps that increase across the cluster.
    #[must_use]
    pub fn timestamps(&self) -> Timestamps {
        Timestamps::new(self.handle.clone(), Arc::clone(&self.lazy.timestamps))
    }

    /// Returns a handle for replica status, leadership transfer and membership changes.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster::new(self.handle.clone())
    }

    /// Returns a handle for taking backups.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots {
        Snapshots::new(self.handle.clone())
    }

    /// Returns a handle for role elections, which choose the one active instance of an external service.
    #[must_use]
    pub fn roles(&self) -> Roles {
        Roles::new(self.handle.clone())
    }

    /// Returns a handle for listing worker sessions.
    #[must_use]
    pub fn sessions(&self) -> Sessions {
        Sessions::new(self.handle.clone())
    }

    /// Returns a handle for a pool of your own work items. A pool exists while it has an item, a worker or a policy.
    #[must_use]
    pub fn pool(&self, name: impl Into<String>) -> Pool {
        Pool::new(self.handle.clone(), name.into())
    }

    /// Lists all pools, ordered by name.
    pub async fn pools(&self) -> Result<Vec<v1::PoolInfo>, Error> {
        let listed = self
            .handle
            .call_leader("/quorate.v1.Pools/ListPools", v1::ListPoolsRequest {});
        listed.await.map(|listed: v1::ListPoolsResponse| listed.pools)
    }

    /// Lists the missing standbys, crashes and old payloads of all pools, by name.
    pub async fn pool_health(&self) -> Result<Vec<v1::PoolHealthInfo>, Error> {
        let request = v1::ListPoolHealthRequest::default();
        let listed: v1::ListPoolHealthResponse = self
            .handle
            .call_leader("/quorate.v1.PoolHealth/ListPoolHealth", request)
            .await?;
        Ok(listed.pools)
    }

    /// Returns a handle for inspecting and controlling worker assignments.
    #[must_use]
    pub fn workers(&self) -> Workers {
        Workers::new(self.handle.clone())
    }

    /// Prepares a session for `worker`; [`OpenSession::open`] opens it. `ttl` is from 1 second to 1 day.
    #[must_use]
    pub fn session(&self, worker: v1::Worker, ttl: Duration) -> OpenSession {
        OpenSession::new(self.handle.clone(), worker, ttl)
    }

    /// Creates a write stream, for high write throughput.
    #[must_use]
    pub fn writes(&self) -> Writes {
        Writes::new(self.handle.clone())
    }

    /// Creates a watch. No request is sent until the watch is polled.
    #[must_use]
    pub fn watch(&self, request: v1::WatchRequest, on_compaction: OnCompaction) -> Watch {
        Watch::new(self.handle.clone(), request, on_compaction)
    }

    /// Stops and joins all background tasks, including those of the client's other handles. Calls in flight
    /// fail with [`Error::Unavailable`]. Close sessions first, or they end as if the worker had crashed.
    pub async fn close(self) {
        self.handle.core().close().await;
    }
}

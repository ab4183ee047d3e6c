//! [`TestCoordinator`], a cluster of one replica that needs no process, port, file or thread.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use quorate_client::{Client, LeaderChannel};
use quorate_host::{BoxFuture, Clock, Network};
use quorate_replica::{AutoCompaction, MemberConfig};
use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore};
use quorate_types::MemberName;
use tokio::time::timeout;

use super::clock::RuntimeClock;
use super::pipes::PipeNetwork;
use crate::command::caller::Handle;
use crate::coordinator::{Builder, Coordinator};
use crate::leader_guard::LeaderGuard;
use crate::listen::ListenAddresses;
use crate::store::handle::KeyStore;
use crate::tls::TlsSettings;

const NAME: &str = "test";
const HOST: &str = "127.0.0.1";
const CLIENT_ADDRESS: &str = "127.0.0.1:2379";
/// As under [`Program`](crate::Program).
const RETENTION: Duration = Duration::from_secs(60);
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A real replica for unit tests, whose disk and network are in memory. It leads a cluster of one.
///
/// Everything runs on the test's runtime, so tokio's paused clock works. Dropping it stops the replica.
///
/// ```no_run
/// # async fn example(configure: fn(quorate::Builder) -> quorate::Builder) -> Result<(), quorate::TaskError> {
/// const USERS: quorate::Table<u64> = quorate::Table::new("users");
///
/// let coordinator = quorate::TestCoordinator::start(configure).await?;
/// coordinator.leader().transact(|tx| tx.insert(USERS, "ada", &1)).await?;
/// assert!(coordinator.store().get(USERS, "ada").await?.is_some());
/// # Ok(())
/// # }
/// ```
pub struct TestCoordinator {
    coordinator: Coordinator,
    leader: LeaderGuard,
    surroundings: Surroundings,
}

/// What outlasts a restart.
struct Surroundings {
    disk: MemoryDisk,
    clock: Arc<dyn Clock>,
    network: Arc<dyn Network>,
    client: Client,
}

impl TestCoordinator {
    /// Starts a replica without data, and waits until it leads. It does not wait for the leader tasks.
    ///
    /// `configure` is the function that [`Program::main`](crate::Program::main) gets. Its settings apply, except those
    /// of members, addresses, TLS, storage and threads.
    pub async fn start(configure: impl FnOnce(Builder) -> Builder) -> io::Result<Self> {
        let surroundings = Surroundings::new()?;
        let builder = configure(surroundings.defaults());
        surroundings.start(builder).await
    }

    /// Stops the replica, and starts one with `configure` on its data. A new term begins, views are rebuilt, and leader
    /// tasks start again. Clients and channels reconnect.
    pub async fn restart(self, configure: impl FnOnce(Builder) -> Builder) -> io::Result<Self> {
        self.coordinator.shutdown().await;
        let builder = configure(self.surroundings.defaults());
        self.surroundings.start(builder).await
    }

    /// A channel with request ids, for a generated client: `SchedulerClient::new(coordinator.channel())`.
    #[must_use]
    pub fn channel(&self) -> LeaderChannel {
        self.client().leader_channel().with_request_ids()
    }

    /// The handle for commands. After [`Self::restart`], take a new one.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.coordinator.handle()
    }

    /// A client of this replica, for example for a pool's worker.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.surroundings.client
    }

    /// The guard of the current term, to run a closure or a leader task.
    #[must_use]
    pub fn leader(&self) -> &LeaderGuard {
        &self.leader
    }

    /// The store, to check what the program has written.
    #[must_use]
    pub fn store(&self) -> &KeyStore {
        self.leader.store()
    }
}

impl Surroundings {
    fn new() -> io::Result<Self> {
        let network: Arc<dyn Network> = Arc::new(PipeNetwork::default());
        let client = Client::builder([CLIENT_ADDRESS]).network(Arc::clone(&network));
        Ok(Self {
            disk: MemoryDisk::new(),
            clock: Arc::new(RuntimeClock::new()),
            client: client.connect().map_err(io::Error::other)?,
            network,
        })
    }

    fn defaults(&self) -> Builder {
        let mut builder = Coordinator::builder().clock(Arc::clone(&self.clock));
        // A paused clock would run on while a view's thread works.
        builder.0.views_have_threads = false;
        builder.auto_compaction(Some(AutoCompaction::Periodic { retention: RETENTION }))
    }

    fn start(self, builder: Builder) -> BoxFuture<'static, io::Result<TestCoordinator>> {
        Box::pin(async move {
            let coordinator = self.confine(builder)?.start().await.map_err(io::Error::other)?;
            let leader = timeout(START_TIMEOUT, first_term(&coordinator)).await??;
            Ok(TestCoordinator {
                coordinator,
                leader,
                surroundings: self,
            })
        })
    }

    /// Overrides the settings with which a test would reach the program's real data or peers.
    fn confine(&self, mut builder: Builder) -> io::Result<Builder> {
        let no_latency = MemoryLatency {
            min: Duration::ZERO,
            max: Duration::ZERO,
        };
        let store = MemoryStore::open(&self.disk, no_latency).map_err(io::Error::other)?;
        let member = MemberConfig {
            name: MemberName::new(NAME).expect("the name is valid"),
            client_address: CLIENT_ADDRESS.to_owned(),
            peer_address: format!("{HOST}:2380"),
            liveness_address: format!("{HOST}:2382"),
        };
        builder.0.listen = ListenAddresses::default();
        builder.0.tls = TlsSettings::default();
        builder.0.secret = None;
        builder.0.peers_dns = None;
        builder.0.server.runtime = None;
        Ok(builder
            .name(NAME)
            .replicas([member])
            .joins(false)
            .bind(HOST)
            .store(Arc::new(store))
            .network(Arc::clone(&self.network))
            .own_threads(false))
    }
}

async fn first_term(coordinator: &Coordinator) -> io::Result<LeaderGuard> {
    coordinator.ready().await.map_err(io::Error::other)?;
    let leader = coordinator.0.context.next_term().await;
    leader.ok_or_else(|| io::Error::other("the replica stopped before it led"))
}

impl fmt::Debug for TestCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCoordinator")
            .field("leader", &self.leader)
            .finish_non_exhaustive()
    }
}

//! A whole cluster in one process, with real sockets and simulated disks.
//!
//! A "crash" here drops a replica with its runtime: its sockets close at once, as a kernel closes those of a
//! killed process.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use quorate_coordinator::CreateDatabase;
use quorate_host::{BoxFuture, Clock, Listener, Network, Stream, SystemClock, Tcp};
use quorate_kv::{KvOp, KvPut, KvTxn};
use quorate_machine::Command;
use quorate_replica::{
    Listeners, MemberConfig, NetworkAndClock, Profile, Replica, ReplicaConfig, SnapshotEvery,
};
use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore, SnapshotId, Store};
use quorate_types::MemberName;
use quorate_wait::Wait;
use tokio::time::{Instant, sleep, timeout};

/// The timeout of every wait. It is generous, so that slow machines do not fail tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const WAIT: Wait = Wait::new(TIMEOUT, Duration::from_millis(1));

/// A replica on a runtime of its own, so that it can be killed.
pub(crate) struct Node {
    pub(crate) replica: Replica,
    pub(crate) store: Arc<dyn Store>,
    runtime: tokio::runtime::Runtime,
}

pub(crate) struct TestCluster {
    pub(crate) listed: Vec<MemberConfig>, // The configured member list.
    host: LoopbackHost,
    /// The number of replicas that form the cluster. Later ones join.
    founders: usize,
    disks: BTreeMap<usize, MemoryDisk>,
    pub(crate) nodes: BTreeMap<usize, Node>,
    pub(crate) snapshot: SnapshotEvery,
    pub(crate) orphan_grace: Option<Duration>, // How long a lease outlives its broken connection.
    /// How far all wall clocks are ahead of the machine's.
    pub(crate) clock_ahead_ms: Arc<AtomicU64>,
    /// Time that has passed without a wait. It moves the monotonic clocks too.
    pub(crate) skipped_ms: Arc<AtomicU64>,
    pub(crate) dial_delay: Duration,
    pub(crate) kv_quota_bytes: u64,
    pub(crate) profile: Profile,
    /// The part of a snapshot that the next replica to start has already received.
    pub(crate) partial_snapshot: Option<(SnapshotId, Vec<u8>)>,
    /// The replica that fails liveness checks, and the listener that occupies its liveness address.
    silenced: Option<(usize, std::net::TcpListener)>,
}

struct ShiftedClock {
    ahead_ms: Arc<AtomicU64>,
    skipped_ms: Arc<AtomicU64>,
}

impl Clock for ShiftedClock {
    fn unix_ms(&self) -> u64 {
        SystemClock.unix_ms()
            + self.ahead_ms.load(Ordering::Relaxed)
            + self.skipped_ms.load(Ordering::Relaxed)
    }

    fn monotonic_ns(&self) -> u64 {
        SystemClock.monotonic_ns() + self.skipped_ms.load(Ordering::Relaxed) * 1_000_000
    }
}

/// A TCP network that delays every dial by this duration, to simulate distance.
struct SlowDials(Duration);

impl Network for SlowDials {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Tcp.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            sleep(self.0).await;
            Tcp.dial(address).await
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Tcp.listen(address)
    }
}

/// `RUST_LOG=quorate=debug cargo test ... -- --nocapture` shows the replicas' logs.
fn init_logging() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_test_writer()
        .try_init();
}

/// A loopback address for one cluster alone, so that no other cluster and no outgoing connection can take one
/// of its ports while a replica is down.
struct LoopbackHost {
    host: String,
    next_port: u16,
}

impl LoopbackHost {
    fn new() -> Self {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        let cluster = CLUSTERS.fetch_add(1, Ordering::Relaxed);
        if !cfg!(target_os = "linux") {
            // Only 127.0.0.1 exists, so each cluster gets its own ports, below the ephemeral range.
            return Self {
                host: "127.0.0.1".to_owned(),
                next_port: 10_000 + 100 * (cluster % 250) as u16,
            };
        }
        let process = std::process::id();
        let host = format!(
            "127.{}.{}.{}",
            64 + (process >> 8) % 128,
            process % 256,
            1 + cluster % 250
        );
        Self {
            host,
            next_port: 7_001,
        }
    }

    fn replica(&mut self, index: usize) -> MemberConfig {
        MemberConfig {
            name: MemberName::new(format!("r{index}")).unwrap(),
            peer_address: self.address(),
            liveness_address: self.address(),
            client_address: self.address(),
        }
    }

    fn address(&mut self) -> String {
        let port = self.next_port;
        self.next_port += 1;
        format!("{}:{port}", self.host)
    }
}

impl TestCluster {
    pub(crate) fn new(size: usize) -> Self {
        init_logging();
        let mut host = LoopbackHost::new();
        let listed = (0..size).map(|index| host.replica(index)).collect();
        let disks = (0..size).map(|index| (index, MemoryDisk::new())).collect();
        Self {
            listed,
            host,
            founders: size,
            disks,
            nodes: BTreeMap::new(),
            snapshot: SnapshotEvery::default(),
            orphan_grace: None,
            clock_ahead_ms: Arc::default(),
            skipped_ms: Arc::default(),
            kv_quota_bytes: u64::MAX,
            // With shorter timeouts, a busy host causes elections that the tests do not expect.
            profile: Profile::Region,
            dial_delay: Duration::ZERO,
            partial_snapshot: None,
            silenced: None,
        }
    }

    /// Binds a listener that never responds at the replica's liveness (crash detection) address.
    pub(crate) fn fail_liveness_checks(&mut self, index: usize) {
        drop(self.take_over_liveness_address(index));
    }

    /// The caller responds at that address instead of the replica.
    pub(crate) fn take_over_liveness_address(&mut self, index: usize) -> std::net::TcpListener {
        let listener = std::net::TcpListener::bind(&self.listed[index].liveness_address).unwrap();
        self.silenced = Some((index, listener.try_clone().unwrap()));
        listener
    }

    pub(crate) async fn started(size: usize) -> Self {
        let mut cluster = Self::new(size);
        for index in 0..size {
            cluster.start(index).await;
        }
        for index in 0..size {
            timeout(TIMEOUT, cluster.replica(index).ready())
                .await
                .expect("ready in time")
                .unwrap();
        }
        cluster
    }

    pub(crate) fn disk(&self, index: usize) -> &MemoryDisk {
        &self.disks[&index]
    }

    pub(crate) async fn start(&mut self, index: usize) {
        let listed = self.listed.clone();
        let config = ReplicaConfig {
            joins: index >= self.founders,
            kv_quota_bytes: self.kv_quota_bytes,
            profile: self.profile,
            snapshot: self.snapshot,
            session_grace: Duration::from_millis(200),
            orphan_grace: self.orphan_grace,
            version: "test".to_owned(),
            ..ReplicaConfig::new(listed[index].name.clone(), listed.clone())
        };
        let disk = self.disks[&index].clone();
        let clock = ShiftedClock {
            ahead_ms: Arc::clone(&self.clock_ahead_ms),
            skipped_ms: Arc::clone(&self.skipped_ms),
        };
        let network = SlowDials(self.dial_delay);
        let partial_snapshot = self.partial_snapshot.take();
        let is_silenced = self
            .silenced
            .as_ref()
            .is_some_and(|(silenced, _)| *silenced == index);
        let liveness_address = match is_silenced {
            true => "127.0.0.1:0".to_owned(),
            false => listed[index].liveness_address.clone(),
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let start = runtime.spawn(async move {
            let liveness = Tcp.listen(&liveness_address).await.unwrap();
            let peer = Tcp.listen(&listed[index].peer_address).await.unwrap();
            let store: Arc<dyn Store> = Arc::new(MemoryStore::open(&disk, MemoryLatency::default()).unwrap());
            if let Some((id, bytes)) = partial_snapshot {
                let mut inbox = store.receive_snapshot(id).await.unwrap();
                for piece in bytes.chunks(64 * 1_024) {
                    inbox.write(inbox.offset(), piece.to_vec().into()).await.unwrap();
                }
            }
            let environment = NetworkAndClock {
                network: Arc::new(network),
                clock: Arc::new(clock),
            };
            let (config, listeners) = (config.checked().unwrap(), Listeners { liveness, peer });
            let replica = Replica::start(config, Arc::clone(&store), listeners, environment).await;
            (replica, store)
        });
        let (replica, store) = start.await.unwrap();
        self.nodes.insert(
            index,
            Node {
                replica,
                store,
                runtime,
            },
        );
    }

    /// Starts another replica, which joins as a learner, and returns its index.
    pub(crate) async fn join(&mut self) -> usize {
        let index = self.listed.len();
        self.listed.push(self.host.replica(index));
        self.disks.insert(index, MemoryDisk::new());
        self.start(index).await;
        index
    }

    /// Gives replica `index` a new IP address in the member list. It listens there after its next start.
    pub(crate) fn assign_new_host(&mut self, index: usize) {
        let (host, listed) = (LoopbackHost::new().host, &mut self.listed[index]);
        for address in [
            &mut listed.peer_address,
            &mut listed.liveness_address,
            &mut listed.client_address,
        ] {
            *address = format!("{host}:{}", address.rsplit_once(':').unwrap().1);
        }
    }

    /// Crashes a replica. Its ports are free afterwards, so it can be restarted at once.
    pub(crate) fn crash(&mut self, index: usize) {
        let node = self.nodes.remove(&index).unwrap();
        // Use a thread, because tokio does not let async code wait for another runtime to shut down.
        let end = std::thread::spawn(move || node.runtime.shutdown_timeout(TIMEOUT));
        end.join().unwrap();
        drop((node.replica, node.store));
        self.disks[&index].crash();
    }

    pub(crate) async fn leader(&self) -> usize {
        let serves = |index: &usize| self.replica(*index).leadership().borrow().serving;
        WAIT.until("a leader", async || self.nodes.keys().copied().find(serves))
            .await
    }

    pub(crate) fn replica(&self, index: usize) -> &Replica {
        &self.nodes[&index].replica
    }

    pub(crate) async fn propose(&self, index: usize, command: Command) -> quorate_machine::Outcome {
        self.replica(index)
            .propose(&command, None, in_30s())
            .await
            .unwrap()
            .outcome
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        for (_, node) in std::mem::take(&mut self.nodes) {
            node.runtime.shutdown_background();
        }
    }
}

pub(crate) fn put(key: usize, bytes: usize) -> Command {
    put_command(KvPut {
        key: key.to_string().into(),
        value: vec![7; bytes].into(),
        ..KvPut::default()
    })
}

pub(crate) fn put_command(put: KvPut) -> Command {
    Command::from(KvTxn {
        success: vec![KvOp::Put(put)],
        ..KvTxn::default()
    })
}

pub(crate) fn in_30s() -> Instant {
    Instant::now() + TIMEOUT
}

pub(crate) fn create_database(name: &str) -> Command {
    Command::from(CreateDatabase {
        name: name.to_owned(),
        properties: BTreeMap::new(),
    })
}

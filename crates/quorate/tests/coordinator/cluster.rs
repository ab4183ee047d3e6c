//! Test clusters of coordinators in this process, and raw channels to them.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream;
use quorate::{
    Builder, Coordinator, MemberConfig, MemberName, MemoryDisk, MemoryLatency, MemoryStore, Network, Tcp,
    TlsFiles, unstable,
};
use quorate_api::v1;
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_client::Client;
use quorate_host::{BoxFuture, Listener, Stream};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_wait::Wait;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status, Streaming};

/// A timeout that only a hanging test reaches.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const WAIT: Wait = Wait::new(LONG_TIMEOUT, Duration::from_millis(5));

/// A TCP network that binds ports in advance and hands them to the replicas, so no other test takes them.
#[derive(Default)]
pub(crate) struct ReservedPorts(Mutex<BTreeMap<String, Listener>>);

impl ReservedPorts {
    /// Ports are taken in turn, above those of the examples and below the ephemeral range, so that no other test
    /// gets the port of a stopped replica.
    pub(crate) async fn address(&self) -> String {
        const PORTS: u32 = 6_000;
        static TAKEN: AtomicU32 = AtomicU32::new(0);
        // Test programs that run at the same time start far apart.
        let start = (std::process::id() % PORTS) * 2_291;
        for _ in 0..PORTS {
            let port = 26_000 + (start + TAKEN.fetch_add(1, Ordering::Relaxed)) % PORTS;
            let address = format!("127.0.0.1:{port}");
            let bound = Tcp.listen(&address).await;
            if let Ok(listener) = bound {
                self.0.lock().unwrap().insert(address.clone(), listener);
                return address;
            }
        }
        panic!("no port is free");
    }

    pub(crate) async fn member(&self, name: &str) -> MemberConfig {
        MemberConfig {
            name: MemberName::new(name).unwrap(),
            client_address: self.address().await,
            peer_address: self.address().await,
            liveness_address: self.address().await,
        }
    }
}

impl Network for ReservedPorts {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Tcp.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Tcp.dial(address)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let reserved = self.0.lock().unwrap().remove(address);
        Box::pin(async move {
            match reserved {
                Some(listener) => Ok(listener),
                None => Tcp.listen(address).await,
            }
        })
    }
}

/// A cluster whose replicas use in-memory stores. A replica's `number` is its index in `members`.
pub(crate) struct Cluster {
    pub(crate) members: Vec<MemberConfig>,
    pub(crate) disks: Vec<MemoryDisk>,
    network: Arc<ReservedPorts>,
    tls: Option<TlsFiles>,
    configure: fn(usize, Builder) -> Builder,
    running: Vec<Option<Coordinator>>,
}

impl Cluster {
    pub(crate) async fn start(size: usize) -> Self {
        Self::start_with_tls(size, None).await
    }

    pub(crate) async fn start_with_tls(size: usize, tls: Option<TlsFiles>) -> Self {
        Self::launch(size, tls, |_, builder| builder).await
    }

    pub(crate) async fn configured(size: usize, configure: fn(usize, Builder) -> Builder) -> Self {
        Self::launch(size, None, configure).await
    }

    pub(crate) async fn launch(
        size: usize,
        tls: Option<TlsFiles>,
        configure: fn(usize, Builder) -> Builder,
    ) -> Self {
        let mut cluster = Self {
            tls,
            configure,
            ..Self::unstarted(size).await
        };
        for number in 0..size {
            cluster.start_replica(number).await;
        }
        for coordinator in cluster.running() {
            with_timeout(coordinator.ready()).await.unwrap();
        }
        cluster
    }

    pub(crate) async fn unstarted(size: usize) -> Self {
        let network = Arc::new(ReservedPorts::default());
        let mut members = Vec::new();
        for number in 0..size {
            members.push(network.member(&format!("r{number}")).await);
        }
        let disks = (0..size).map(|_| MemoryDisk::default()).collect();
        Self {
            members,
            disks,
            network,
            tls: None,
            configure: |_, builder| builder,
            running: (0..size).map(|_| None).collect(),
        }
    }

    pub(crate) fn builder(&self, number: usize) -> Builder {
        let store = MemoryStore::open(&self.disks[number], MemoryLatency::default()).unwrap();
        let builder = Coordinator::builder()
            .name(self.members[number].name.as_str())
            .replicas(self.members.clone())
            .store(Arc::new(store))
            .bind("127.0.0.1")
            .http("127.0.0.1:0")
            .session_grace(Duration::from_millis(300))
            .drain_timeout(Duration::from_secs(2))
            .network(Arc::clone(&self.network) as Arc<dyn Network>);
        let builder = (self.configure)(number, builder);
        match &self.tls {
            Some(files) => builder.tls(files.clone()),
            None => builder,
        }
    }

    /// Starts one more replica, and returns its number.
    pub(crate) async fn start_learner(&mut self) -> usize {
        let number = self.reserve_member().await;
        self.start_joining(number).await;
        number
    }

    /// Reserves the name and the addresses of one more replica, and returns its number.
    pub(crate) async fn reserve_member(&mut self) -> usize {
        let number = self.members.len();
        self.members
            .push(self.network.member(&format!("r{number}")).await);
        self.disks.push(MemoryDisk::default());
        self.running.push(None);
        number
    }

    /// Reserves an address at which a replica of this cluster can listen.
    pub(crate) async fn reserve_address(&self) -> String {
        self.network.address().await
    }

    pub(crate) async fn start_joining(&mut self, number: usize) {
        let coordinator = self.builder(number).joins(true).start().await.unwrap();
        self.running[number] = Some(coordinator);
    }

    pub(crate) async fn start_replica(&mut self, number: usize) {
        let coordinator = self.builder(number).start().await.unwrap();
        self.running[number] = Some(coordinator);
    }

    pub(crate) fn insert_replica(&mut self, number: usize, coordinator: Coordinator) {
        self.running[number] = Some(coordinator);
    }

    /// Removes a coordinator without stopping it.
    pub(crate) fn detach_replica(&mut self, number: usize) -> Coordinator {
        self.running[number].take().unwrap()
    }

    pub(crate) async fn stop_replica(&mut self, number: usize) {
        with_timeout(self.running[number].take().unwrap().shutdown()).await;
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &Coordinator> {
        self.running.iter().flatten()
    }

    pub(crate) fn coordinator(&self, number: usize) -> &Coordinator {
        self.running[number].as_ref().unwrap()
    }

    pub(crate) fn replica(&self, number: usize) -> &unstable::Replica {
        unstable::replica(self.coordinator(number))
    }

    pub(crate) fn http_address(&self, number: usize) -> &str {
        self.coordinator(number).http_address().unwrap()
    }

    /// Waits until the leader makes no more background writes: every replica is at the highest feature level,
    /// and the background jobs that raising the level started are finished.
    pub(crate) async fn wait_until_idle(&self) {
        let is_upgraded = |coordinator: &Coordinator| {
            let stale = unstable::replica(coordinator).read_stale();
            stale.is_ok_and(|stale| {
                stale.image.feature_level() == FEATURE_LEVEL_MAX && stale.image.jobs().next().is_none()
            })
        };
        WAIT.until("the feature level is raised", async || {
            self.running().all(is_upgraded)
        })
        .await;
    }

    /// Waits until all running replicas know the serving leader, and returns its number.
    pub(crate) async fn leader(&self) -> usize {
        let agreed_leader = || {
            let serving =
                |coordinator: &Coordinator| unstable::replica(coordinator).leadership().borrow().serving;
            let leader = self
                .running
                .iter()
                .position(|slot| slot.as_ref().is_some_and(serving))?;
            let address = &self.members[leader].client_address;
            let knows = |coordinator: &Coordinator| {
                let leadership = unstable::replica(coordinator).leadership();
                let leader = leadership.borrow().leader.clone();
                leader.is_some_and(|leader| leader.client_address == *address)
            };
            self.running().all(knows).then_some(leader)
        };
        WAIT.until("every replica knows the leader", || async { agreed_leader() })
            .await
    }

    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.running.len())
            .find(|number| *number != leader && self.running[*number].is_some())
            .unwrap()
    }

    pub(crate) fn node_id(&self, number: usize) -> u64 {
        self.replica(number).status().node.unwrap().0
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.members.iter().map(|member| member.client_address.clone())).unwrap()
    }

    pub(crate) fn channel(&self, number: usize) -> Channel {
        channel(&self.members[number].client_address)
    }

    pub(crate) async fn watch_topology(&self, number: usize) -> Streaming<v1::Topology> {
        let mut client = ClusterClient::new(self.channel(number));
        rpc(client.watch_topology(v1::WatchTopologyRequest::default())).await
    }

    pub(crate) async fn wait_until_leaderless(&self, number: usize) {
        let leadership = self.replica(number).leadership();
        WAIT.until("there is no leader", async || {
            leadership.borrow().leader.is_none()
        })
        .await;
    }

    /// Returns the new leader's number.
    pub(crate) async fn transfer_leadership(&self) -> usize {
        self.transfer_leadership_to(self.follower().await).await
    }

    /// Tries to transfer leadership to this replica, and returns the new leader's number.
    pub(crate) async fn transfer_leadership_to(&self, to: usize) -> usize {
        let leader = self.replica(self.leader().await);
        let (node, deadline) = (
            quorate_types::NodeId(self.node_id(to)),
            Instant::now() + LONG_TIMEOUT,
        );
        leader.transfer_leadership(Some(node), deadline).await.unwrap();
        self.leader().await
    }

    pub(crate) async fn stop(mut self) {
        for number in 0..self.running.len() {
            if self.running[number].is_some() {
                self.stop_replica(number).await;
            }
        }
    }
}

pub(crate) fn channel(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_lazy()
}

pub(crate) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    timeout(LONG_TIMEOUT, future)
        .await
        .expect("the future completes in time")
}

/// Awaits a gRPC call that must succeed within [`LONG_TIMEOUT`], and returns its response.
pub(crate) async fn rpc<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> T {
    with_timeout(call).await.unwrap().into_inner()
}

/// The next message of a stream, which must arrive within [`LONG_TIMEOUT`].
pub(crate) async fn receive<T>(stream: &mut Streaming<T>) -> T {
    with_timeout(stream.message())
        .await
        .unwrap()
        .expect("the stream is open")
}

pub(crate) fn request_stream<T>(capacity: usize) -> (mpsc::Sender<T>, impl stream::Stream<Item = T>) {
    let (sender, mut receiver) = mpsc::channel(capacity);
    (
        sender,
        stream::poll_fn(move |context| receiver.poll_recv(context)),
    )
}

pub(crate) fn trailer<'a>(status: &'a Status, name: &str) -> Option<&'a str> {
    status.metadata().get(name)?.to_str().ok()
}

pub(crate) fn malformed_field(status: &Status) -> String {
    use v1::error_detail::Kind;
    assert_eq!(status.code(), tonic::Code::InvalidArgument, "{status:?}");
    assert_eq!(trailer(status, "quorate-outcome"), Some("not-executed"));
    match quorate_api::decode_detail(status).unwrap() {
        Some(Kind::Malformed(malformed)) => malformed.field,
        other => panic!("unexpected detail: {other:?}"),
    }
}

pub(crate) fn schema() -> v1::Schema {
    let key = v1::Field {
        name: "id".to_owned(),
        data_type: v1::DataType::Int64.into(),
        primary_key: true,
        ..Default::default()
    };
    let vector = v1::Field {
        name: "vector".to_owned(),
        data_type: v1::DataType::FloatVector.into(),
        dimension: 8,
        ..Default::default()
    };
    v1::Schema {
        fields: vec![key, vector],
        dynamic_fields: false,
    }
}

pub(crate) fn collection(name: &str) -> v1::CreateCollectionRequest {
    v1::CreateCollectionRequest {
        name: name.to_owned(),
        schema: Some(schema()),
        ..Default::default()
    }
}

pub(crate) fn database(name: &str) -> v1::CreateDatabaseRequest {
    v1::CreateDatabaseRequest {
        name: name.to_owned(),
        ..Default::default()
    }
}

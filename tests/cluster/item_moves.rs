//! Checks each row of the table "When items move" in docs/build/pools.md. All times are simulated.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate::{Coordinator, MemoryLatency, unstable};
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_api::v1::join_pool_request::Kind;
use quorate_api::v1::paths_client::PathsClient;
use quorate_api::v1::pools_client::PoolsClient;
use quorate_client::{Client, v1};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, advance, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Request, Response, Streaming};

use crate::proxy::memory_network::{Action, MemoryNetwork, VirtualClock};

const SECOND: Duration = Duration::from_secs(1);
const AT_ONCE: Range<f64> = 0.0..0.3;
const GRACE: Range<f64> = 1.0..1.4;
/// The last keepalive is up to a second old, and a new leader adds up to a tenth.
const TTL: Range<f64> = 9.0..11.4;

#[derive(Clone, Copy, Default)]
struct Options {
    /// It asks for the default mode by the field, not by the header.
    is_strict: bool,
    is_forwarded: bool,
    /// Like a generated client, it does not name its process on topology streams.
    is_anonymous: bool,
    /// It keeps no deadline.
    allows_overlap: bool,
}

const OVERLAP: Options = Options {
    is_strict: false,
    is_forwarded: false,
    is_anonymous: false,
    allows_overlap: true,
};

/// A worker that sends a keepalive every second, and never reconnects. Dropping it is a crash.
struct Worker {
    requests: UnboundedSender<Kind>,
    responses: Streaming<v1::JoinPoolResponse>,
    /// One for each replica.
    topologies: Vec<Response<Streaming<v1::Topology>>>,
}

struct Setup {
    network: MemoryNetwork,
    client: Client,
    replicas: Vec<Coordinator>,
    leader: usize,
    token: u64,
}

/// Unless a test says otherwise, the worker's name is also that of its process.
fn of_process<T>(name: char, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let process = u64::from(name) << 16;
    request.metadata_mut().insert("quorate-process", process.into());
    request
}

impl Setup {
    /// Returns the worker `a`, which owns the only item of the pool `p`.
    async fn new(replicas: usize, options: Options) -> (Self, Worker) {
        let (network, names) = (MemoryNetwork::default(), &["a", "b", "c"][..replicas]);
        let replicas = network
            .cluster_with(names, 1, MemoryLatency::default(), |builder| {
                builder.clock(Arc::new(VirtualClock(Instant::now())))
            })
            .await;
        let client = Client::builder(["a:2379"])
            .network(Arc::new(network.inner.clone()))
            .connect()
            .unwrap();
        client.pool("p").put("key", "", 1).await.unwrap();
        let is_leader = |replica: &Coordinator| unstable::replica(replica).leadership().borrow().is_me;
        let mut setup = Self {
            leader: replicas.iter().position(is_leader).unwrap(),
            network,
            client,
            replicas,
            token: 0,
        };
        let owner = setup.join("p", 'a', options).await;
        sleep(SECOND).await;
        setup.token = setup.client.pool("p").get("key").await.unwrap().unwrap().token;
        assert_ne!(setup.token, 0);
        let ready = v1::RunReport {
            key: "key".to_owned(),
            token: setup.token,
            state: v1::run_report::State::Ready.into(),
            ..Default::default()
        };
        owner.requests.send(Kind::Report(ready)).unwrap();
        sleep(SECOND / 2).await;
        (setup, owner)
    }

    fn channel(&self, replica: usize) -> Channel {
        self.network.channel_to(&format!("127.0.1.{}:2379", replica + 1))
    }

    async fn join(&self, pool: &str, name: char, options: Options) -> Worker {
        self.join_from(name, pool, name, options).await
    }

    async fn join_from(&self, process: char, pool: &str, name: char, options: Options) -> Worker {
        let channels = Vec::from_iter((0..self.replicas.len()).map(|replica| self.channel(replica)));
        let mut topologies = Vec::new();
        for channel in &channels {
            let mut request = of_process(process, v1::WatchTopologyRequest::default());
            if options.is_anonymous {
                request.metadata_mut().clear();
            }
            topologies.push(
                ClusterClient::new(channel.clone())
                    .watch_topology(request)
                    .await
                    .unwrap(),
            );
        }
        let (requests, queued) = unbounded_channel();
        let open = v1::OpenPoolSession {
            pool: pool.to_owned(),
            name: name.to_string(),
            ttl_ms: 10_000,
            strict: options.is_strict,
            ..Default::default()
        };
        requests.send(Kind::Open(open)).unwrap();
        let kinds = stream::unfold(queued, async |mut queued| {
            let next = timeout(SECOND, queued.recv()).await;
            Some((next.unwrap_or(Some(Kind::KeepAlive(v1::KeepAlive {})))?, queued))
        });
        let mut request = of_process(
            process,
            kinds.map(|kind| v1::JoinPoolRequest { kind: Some(kind) }),
        );
        request
            .metadata_mut()
            .insert("quorate-forward", "leader".parse().unwrap());
        if !options.allows_overlap && !options.is_strict {
            request.metadata_mut().insert("quorate-deadline", 1.into());
        }
        let entry = (self.leader + usize::from(options.is_forwarded)) % channels.len();
        let joined = PoolsClient::new(channels[entry].clone()).join_pool(request).await;
        let mut responses = joined.unwrap().into_inner();
        responses.message().await.unwrap().unwrap();
        Worker {
            requests,
            responses,
            topologies,
        }
    }

    /// Starts a second worker, and checks in how many seconds from now the item gets a new token.
    async fn assert_moves(&self, seconds: Range<f64>) {
        let began = Instant::now();
        let other = quorate_client::Worker::pool(&self.client, "p", "other");
        let _other = other.start(async |_| Ok(())).await.unwrap();
        let pool = self.client.pool("p");
        while pool.get("key").await.unwrap().unwrap().token <= self.token {
            assert!(
                began.elapsed().as_secs_f64() < seconds.end,
                "no move in {seconds:?}"
            );
            sleep((began.elapsed() / 50).max(SECOND / 20)).await;
        }
        let took = began.elapsed().as_secs_f64();
        assert!(
            took >= seconds.start,
            "it moved after {took} s, not in {seconds:?}"
        );
    }
}

/// The columns "By default", for both ways to ask for it, and "With `allow_overlap`".
fn columns(default: Range<f64>, overlap: Range<f64>) -> [(Options, Range<f64>); 3] {
    let strict = Options {
        is_strict: true,
        ..Options::default()
    };
    [
        (Options::default(), default.clone()),
        (strict, default),
        (OVERLAP, overlap),
    ]
}

#[tokio::test(start_paused = true)]
async fn the_worker_leaves() {
    for (options, want) in columns(AT_ONCE, AT_ONCE) {
        let (setup, owner) = Setup::new(1, options).await;
        owner.requests.send(Kind::Close(v1::CloseSession {})).unwrap();
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn its_process_ends() {
    for (options, want) in columns(TTL, GRACE) {
        let (setup, _) = Setup::new(1, options).await;
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn its_connection_closes_and_it_does_not_name_its_process() {
    for (options, want) in columns(TTL, GRACE) {
        let options = Options {
            is_anonymous: true,
            ..options
        };
        let (setup, _) = Setup::new(1, options).await;
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn its_process_ends_together_with_the_leader() {
    for (options, want) in columns(TTL, 1.0..1.6) {
        let (mut setup, owner) = Setup::new(3, options).await;
        drop((setup.replicas.remove(setup.leader), owner));
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn its_process_ends_behind_another_replica() {
    let (setup, _) = Setup::new(
        3,
        Options {
            is_forwarded: true,
            ..OVERLAP
        },
    )
    .await;
    setup.assert_moves(TTL).await;
}

#[tokio::test(start_paused = true)]
async fn most_workers_disconnect_at_once() {
    for (lost, want) in [(3, GRACE), (4, TTL)] {
        let (setup, owner) = Setup::new(1, OVERLAP).await;
        let mut workers = vec![owner];
        for name in 'b'..='f' {
            workers.push(setup.join("another", name, OVERLAP).await);
        }
        workers.drain(..lost);
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_worker_falls_silent() {
    for (options, want) in columns(TTL, TTL) {
        let (setup, _owner) = Setup::new(1, options).await;
        let own = setup.network.last_connection();
        setup.network.set_fault(move |packet| {
            if packet.connection == own {
                Action::Stall
            } else {
                Action::Pass
            }
        });
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_worker_cancels_only_its_session_stream() {
    for is_anonymous in [false, true] {
        let (setup, owner) = Setup::new(
            1,
            Options {
                is_anonymous,
                ..OVERLAP
            },
        )
        .await;
        drop((owner.requests, owner.responses));
        setup.assert_moves(TTL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_worker_announces_a_new_connection() {
    let (setup, owner) = Setup::new(1, OVERLAP).await;
    let id = owner.topologies[0]
        .metadata()
        .get("quorate-connection-id")
        .unwrap();
    let probe = v1::ProbePathRequest {
        replaces: id.to_str().unwrap().parse().unwrap(),
        ..Default::default()
    };
    PathsClient::new(setup.channel(0)).probe(probe).await.unwrap();
    drop(owner);
    setup.assert_moves(TTL).await;
}

#[tokio::test(start_paused = true)]
async fn its_process_reconnects_within_the_grace_period() {
    let (setup, _) = Setup::new(1, OVERLAP).await;
    sleep(SECOND / 4).await;
    let request = of_process('a', v1::WatchTopologyRequest::default());
    let _topology = ClusterClient::new(setup.channel(0))
        .watch_topology(request)
        .await
        .unwrap();
    setup.assert_moves(TTL).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_paused_and_the_worker_gives_up_its_connection() {
    let (setup, owner) = Setup::new(1, OVERLAP).await;
    drop(owner);
    advance(14 * SECOND).await;
    setup.assert_moves(8.5..TTL.end).await;
}

#[tokio::test(start_paused = true)]
async fn the_worker_misses_a_change_of_leader_while_clients_hold_all_watchers() {
    let (mut setup, _owner) = Setup::new(3, OVERLAP).await;
    let mut watchers = Vec::new();
    for replica in setup.replicas.iter().map(unstable::replica) {
        let from = replica.read_stale().unwrap().image.revision();
        watchers.extend(std::iter::from_fn(|| replica.watch(from).ok()));
    }
    setup.replicas.remove(setup.leader);
    setup.assert_moves(10.0..TTL.end).await;
}

#[tokio::test(start_paused = true)]
async fn another_process_takes_its_name() {
    for (options, want) in columns(TTL, AT_ONCE) {
        let (setup, _owner) = Setup::new(1, options).await;
        let _namesake = setup.join_from('z', "p", 'a', options).await;
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn its_process_restarts_under_the_same_name() {
    for (options, want) in columns(TTL, AT_ONCE) {
        let (setup, _) = Setup::new(1, options).await;
        let _restarted = setup.join_from('z', "p", 'a', options).await;
        setup.assert_moves(want).await;
    }
}

#[tokio::test(start_paused = true)]
async fn its_process_gives_up_a_session_and_opens_another() {
    let (setup, owner) = Setup::new(1, Options::default()).await;
    drop((owner.requests, owner.responses));
    let _again = setup.join("p", 'a', Options::default()).await;
    setup.assert_moves(AT_ONCE).await;
}

#[tokio::test(start_paused = true)]
async fn a_handler_does_not_stop() {
    for (options, want) in columns(139.0..149.0, 129.0..139.0) {
        let (setup, _owner) = Setup::new(1, options).await;
        setup.client.pool("p").drain("a").await.unwrap();
        setup.assert_moves(want).await;
    }
}

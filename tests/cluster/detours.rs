//! The Rust client reaches the leader through another replica, and only when it must. All times are simulated.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate::{Coordinator, MemoryLatency};
use quorate_client::{Client, PoolWorker, RoleState, Session, SessionState, Worker, v1};
use quorate_host::Network;
use quorate_test_network::Flow;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep, timeout};

use crate::proxy::memory_network::{Action, MemoryNetwork, Packet};
use crate::support::create_collection;

const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const MTU: usize = 1_400;

struct Setup {
    network: MemoryNetwork,
    client: Client,
    leader: u64,
    replicas: Vec<Coordinator>,
}

fn address(host: u64) -> String {
    format!("127.0.1.{host}:2379")
}

fn connect(network: &MemoryNetwork, host: u64) -> Client {
    let builder = Client::builder([address(host)]).network(Arc::new(network.inner.clone()));
    builder.deadline(60 * SECOND).connect().unwrap()
}

fn stall_if(condition: bool) -> Action {
    if condition { Action::Stall } else { Action::Pass }
}

/// Returns how long a write of several packets takes.
async fn write(client: &Client) -> Duration {
    let began = Instant::now();
    client.pool("pool").put("key", vec![1; 3 * MTU], 1).await.unwrap();
    began.elapsed()
}

impl Setup {
    async fn new(replicas: usize, session_grace: Duration) -> Self {
        let (network, disk) = (MemoryNetwork::default(), MemoryLatency::default());
        let replicas = network.cluster_with(&NAMES[..replicas], 1, disk, |builder| {
            builder.session_grace(session_grace)
        });
        let (replicas, client) = (replicas.await, connect(&network, 1));
        sleep(5 * SECOND).await;
        write(&client).await;
        let leader = client.ready().await.unwrap().address;
        let position = NAMES.iter().position(|name| leader.starts_with(name)).unwrap();
        Self {
            network,
            client,
            leader: position as u64 + 1,
            replicas,
        }
    }

    fn hosts(&self) -> impl Iterator<Item = u64> {
        1..=self.replicas.len() as u64
    }

    fn follower(&self) -> u64 {
        self.hosts().find(|host| *host != self.leader).unwrap()
    }

    /// Applies `fault` to what passes between clients and replicas, but not between replicas.
    fn set_client_fault(&self, fault: impl Fn(&Packet) -> Action + Send + 'static) {
        self.network.set_fault(move |packet| match packet.dialler {
            None => fault(packet),
            Some(_) => Action::Pass,
        });
    }

    /// The hosts that forward calls, by the metrics.
    async fn forwarders(&self) -> Vec<u64> {
        let mut forwarders = Vec::new();
        for host in self.hosts() {
            let (network, mut page) = (self.network.on_host(100), String::new());
            let mut stream = network.dial(&address(host)).await.unwrap();
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
            stream.read_to_string(&mut page).await.unwrap();
            let mut lines = page.lines();
            let count = lines.find_map(|line| line.strip_prefix("quorate_forwarded_calls "));
            forwarders.extend((count.unwrap().parse::<f64>().unwrap() > 0.0).then_some(host));
        }
        forwarders
    }

    async fn open_session(&self) -> Session {
        let worker = v1::Worker {
            kind: v1::WorkerKind::QueryNode.into(),
            name: "worker".to_owned(),
            address: "worker:1".to_owned(),
            ..Default::default()
        };
        self.client.session(worker, 10 * SECOND).open().await.unwrap()
    }

    /// The channel gets a message whenever the worker starts the pool's item.
    async fn join_pool(&self, name: &str, allows_overlap: bool) -> (PoolWorker, UnboundedReceiver<()>) {
        let (started, starts) = unbounded_channel();
        let builder = Worker::pool(&self.client, "pool", name);
        let builder = if allows_overlap {
            builder.allow_overlap()
        } else {
            builder
        };
        let worker = builder.start(move |_| {
            let _ = started.send(());
            std::future::pending()
        });
        (worker.await.unwrap(), starts)
    }
}

#[tokio::test(start_paused = true)]
async fn writes_sessions_and_roles_survive_each_fault_and_return_to_the_direct_path() {
    let setup = Setup::new(3, SECOND).await;
    let (client, leader) = (&setup.client, setup.leader);
    let (session, elected) = (setup.open_session().await, client.ready().await.unwrap());
    let candidate = client.roles().campaign("role", "holder").start().await.unwrap();
    let token = || match *candidate.state().borrow() {
        RoleState::Active(grant) => Some(grant.token),
        _ => None,
    };
    sleep(5 * SECOND).await;
    let first_token = token().unwrap();
    let faults: [(&str, fn(&Packet) -> Action); 3] = [
        ("silence", |_| Action::Stall),
        ("resets", |_| Action::Reset),
        ("an MTU black hole", |packet| stall_if(packet.bytes.len() > MTU)),
    ];
    for (name, fault) in faults {
        setup.set_client_fault(move |packet| match packet.host == leader {
            true => fault(packet),
            false => Action::Pass,
        });
        let took = write(client).await;
        assert!(took < 3 * SECOND / 2, "{name}: {took:?}");
        for _ in 0..12 {
            sleep(SECOND).await;
            assert!(write(client).await < SECOND / 10, "{name}");
        }
        assert_eq!(setup.forwarders().await.len(), 1, "{name}");
        setup.set_client_fault(|_| Action::Pass);
        let healed = Instant::now();
        while !setup.forwarders().await.is_empty() {
            assert!(healed.elapsed() < 60 * SECOND, "{name}");
            assert!(write(client).await < SECOND / 10, "{name}");
            sleep(5 * SECOND).await;
        }
        sleep(SECOND).await;
        assert_eq!(*session.state().borrow(), SessionState::Ready, "{name}");
        assert_eq!(token(), Some(first_token), "{name}");
    }
    assert_eq!(client.ready().await.unwrap(), elected);
}

#[tokio::test(start_paused = true)]
async fn neither_a_change_of_path_nor_the_loss_of_a_forwarder_is_a_crash() {
    // A session that is taken for crashed ends before it can resume.
    let setup = Setup::new(5, Duration::from_millis(10)).await;
    let (session, leader) = (setup.open_session().await, setup.leader);
    // Only the response is lost, so the leader sees the client close the direct connection.
    let is_lost = move |packet: &Packet| packet.host == leader && packet.bytes.len() > MTU;
    setup.set_client_fault(move |packet| stall_if(is_lost(packet)));
    setup.client.pool("pool").get("key").await.unwrap().unwrap();
    let mut lost = Vec::new();
    for is_reset in [true, false, true] {
        sleep(2 * SECOND).await;
        let forwarders = setup.forwarders().await;
        lost.push(*forwarders.iter().find(|host| !lost.contains(*host)).unwrap());
        let lost = lost.clone();
        setup.set_client_fault(move |packet| match lost.contains(&packet.host) {
            true if is_reset => Action::Reset,
            is_cut => stall_if(is_cut || is_lost(packet)),
        });
        let took = write(&setup.client).await;
        assert!(took < 3 * SECOND, "{took:?}");
    }
    sleep(15 * SECOND).await;
    assert_eq!(*session.state().borrow(), SessionState::Ready);
}

#[tokio::test(start_paused = true)]
async fn an_idle_session_changes_its_path_before_it_expires() {
    let setup = Setup::new(3, SECOND).await;
    let (session, leader) = (setup.open_session().await, setup.leader);
    setup.set_client_fault(move |packet| stall_if(packet.host == leader));
    for _ in 0..20 {
        sleep(SECOND).await;
        assert!(session.confirmed_until() > Instant::now());
    }
}

#[tokio::test(start_paused = true)]
async fn one_reachable_replica_leads_to_each_leader() {
    let setup = Setup::new(3, SECOND).await;
    let reachable = setup.follower();
    setup.set_client_fault(move |packet| stall_if(packet.host != reachable));
    let client = connect(&setup.network, reachable);
    for member in setup.client.members().iter().cycle().take(6) {
        assert!(write(&client).await < SECOND);
        if client.ready().await.unwrap().node.0 != member.node_id {
            let to = quorate_types::NodeId(member.node_id);
            client.cluster().transfer_leadership(Some(to)).await.unwrap();
            assert!(write(&client).await < SECOND);
            assert_eq!(client.ready().await.unwrap().node, to);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_leader_a_slow_link_or_a_full_connection_changes_no_path() {
    let setup = Setup::new(3, SECOND).await;
    let (session, leader) = (setup.open_session().await, setup.leader);
    let mut states = session.state();
    states.mark_unchanged();
    // A busy leader is slow for forwarded calls too. Raft's connections are open already, so they stay as they are.
    setup.network.inner.settings().relayed_ports = Some(&[2379, 2380]);
    let is_to_leader = move |flow: Flow| flow.callee as u64 == leader;
    let is_from_client = |flow: Flow| flow.caller == usize::MAX;
    let cases: [Box<dyn Fn(Flow, usize) -> bool + Send>; 3] = [
        Box::new(move |flow, _| is_to_leader(flow)),
        Box::new(move |flow, _| is_from_client(flow)),
        Box::new(move |flow, open| is_from_client(flow) && is_to_leader(flow) && flow.connection <= open),
    ];
    for (case, is_slow) in cases.into_iter().enumerate() {
        // This network has no TCP counters, so a full connection that is silent for longer counts as forgotten.
        let delay = if case == 2 { SECOND / 3 } else { SECOND };
        let open = setup.network.last_connection();
        setup
            .network
            .inner
            .set_fault(move |flow, _| match is_slow(flow, open) {
                true => Action::Delay(delay),
                false => Action::Pass,
            });
        for _ in 0..3 {
            assert!(write(&setup.client).await >= 2 * delay);
        }
        setup.network.set_fault(|_| Action::Pass);
        sleep(10 * SECOND).await;
        assert!(
            !states.has_changed().unwrap(),
            "case {case}: the session lost its stream"
        );
        assert!(setup.forwarders().await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_outage_of_all_paths_changes_no_path() {
    let setup = Setup::new(3, SECOND).await;
    // The outage ends at each step of a check. What it has dropped is resent after two seconds.
    for outage_ms in [600, 800, 900, 1_100] {
        let ends = Instant::now() + Duration::from_millis(outage_ms);
        setup.set_client_fault(move |_| match Instant::now() < ends {
            true => Action::Delay(2 * SECOND),
            false => Action::Pass,
        });
        assert!(write(&setup.client).await >= Duration::from_millis(outage_ms));
        sleep(3 * SECOND).await;
        assert!(setup.forwarders().await.is_empty(), "{outage_ms} ms");
        sleep(2 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn forgotten_connections_are_replaced_in_time_for_a_role() {
    let setup = Setup::new(3, SECOND).await;
    let open = setup.network.last_connection();
    setup.set_client_fault(move |packet| stall_if(packet.connection <= open));
    // `quorate run` stops its program 1.9 s after a heartbeat that gets no response.
    let took = write(&setup.client).await;
    assert!(took < 7 * SECOND / 5, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_response_does_not_delay_the_next_search_of_a_candidate() {
    for delay in [SECOND / 5, SECOND / 3] {
        let setup = Setup::new(3, SECOND).await;
        let _candidate = setup
            .client
            .roles()
            .campaign("role", "holder")
            .start()
            .await
            .unwrap();
        setup.set_client_fault(move |_| Action::Delay(delay));
        sleep(3 * SECOND).await;
        setup.set_client_fault(|_| Action::Pass);
        sleep(SECOND).await;
        let open = setup.network.last_connection();
        setup.set_client_fault(move |packet| stall_if(packet.connection <= open));
        let took = write(&setup.client).await;
        assert!(took < 7 * SECOND / 5, "{delay:?}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_its_item_if_a_proxy_loses_only_its_stream() {
    const KEEPALIVE: [u8; 7] = [0, 0, 0, 0, 2, 0x12, 0];
    const FRAME_BYTES: usize = 9 + KEEPALIVE.len();
    let setup = Setup::new(3, SECOND).await;
    let (_worker, mut starts) = setup.join_pool("worker", false).await;
    starts.recv().await.unwrap();
    let (open, lost) = (setup.network.last_connection(), Arc::new(OnceLock::new()));
    let first_frame = Arc::clone(&lost);
    setup.network.set_fault(move |packet| {
        // The header of an HTTP/2 frame names its stream.
        let is_lost =
            |frame: &[u8]| frame.ends_with(&KEEPALIVE) && first_frame.get_or_init(|| frame.to_vec()) == frame;
        if let Some(at) = packet.bytes.windows(FRAME_BYTES).position(is_lost) {
            packet.bytes.drain(at..at + FRAME_BYTES);
        }
        Action::Pass
    });
    sleep(30 * SECOND).await;
    assert!(lost.get().is_some());
    assert!(starts.is_empty(), "the item was restarted");
    assert_eq!(setup.network.last_connection(), open);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_is_cut_off_stops_its_item_in_time_unless_it_allows_an_overlap() {
    for allows_overlap in [false, true] {
        let setup = Setup::new(1, SECOND).await;
        let (started, mut guards) = unbounded_channel();
        let builder = Worker::pool(&setup.client, "pool", "worker");
        let builder = if allows_overlap {
            builder.allow_overlap()
        } else {
            builder
        };
        let worker = builder.start(move |item| {
            let _ = started.send(item.guard());
            std::future::pending()
        });
        let (_worker, guard) = (worker.await.unwrap(), guards.recv().await.unwrap());
        setup.set_client_fault(|_| Action::Stall);
        sleep(5 * SECOND - SECOND / 10).await;
        assert!(!guard.is_cancelled());
        sleep(2 * SECOND).await;
        assert_eq!(guard.is_cancelled(), !allows_overlap);
    }
}

#[tokio::test(start_paused = true)]
async fn the_item_of_a_dropped_worker_moves_after_the_grace_only_if_it_allows_an_overlap() {
    for (allows_overlap, seconds) in [(true, 3..4), (false, 8..12)] {
        let setup = Setup::new(1, 3 * SECOND).await;
        let (dropped, mut starts) = setup.join_pool("dropped", allows_overlap).await;
        starts.recv().await.unwrap();
        let (_successor, mut starts) = setup.join_pool("successor", allows_overlap).await;
        // So many broken streams would be blamed on a proxy.
        let others = NAMES.map(|name| Worker::pool(&setup.client, "another", name).start(async |_| Ok(())));
        drop((futures_util::future::try_join_all(others).await.unwrap(), dropped));
        let began = Instant::now();
        starts.recv().await.unwrap();
        assert!(
            seconds.contains(&began.elapsed().as_secs()),
            "{:?}",
            began.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_worker_keeps_its_item_until_the_guard_is_dropped_or_stuck() {
    for is_stuck in [false, true] {
        let setup = Setup::new(1, SECOND).await;
        let (started, mut guards) = unbounded_channel();
        let worker = Worker::pool(&setup.client, "pool", "dropped").start(move |item| {
            let _ = started.send(item.guard());
            std::future::pending()
        });
        let (worker, guard) = (worker.await.unwrap(), guards.recv().await.unwrap());
        let (_successor, mut starts) = setup.join_pool("successor", false).await;
        drop(worker);
        assert!(timeout(20 * SECOND, starts.recv()).await.is_err());
        assert!(guard.is_cancelled());
        let _kept = is_stuck.then_some(guard);
        let limit = if is_stuck { 25 * SECOND } else { 12 * SECOND };
        timeout(limit, starts.recv()).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_data_node_that_is_dropped_or_closed_releases_its_channel_before_it_moves() {
    for is_closed in [false, true] {
        let setup = Setup::new(1, SECOND).await;
        let (sender, mut events) = unbounded_channel::<(&str, &str)>();
        let node = |name: &'static str| {
            let (taken, released) = (sender.clone(), sender.clone());
            Worker::builder(&setup.client, v1::WorkerKind::DataNode, name, "node:1")
                .on_assign(move |_, _| {
                    let _ = taken.send((name, "takes"));
                    async { Ok(()) }
                })
                .on_revoke(move |_| {
                    let released = released.clone();
                    async move {
                        sleep(5 * SECOND).await;
                        let _ = released.send((name, "has released"));
                    }
                })
        };
        let old = node("old").start().await.unwrap();
        create_collection(&setup.client, "books", 1).await;
        assert_eq!(events.recv().await, Some(("old", "takes")));
        let _new = node("new").start().await.unwrap();
        if is_closed {
            old.close().await.unwrap();
        } else {
            drop(old);
        }
        for want in [("old", "has released"), ("new", "takes")] {
            assert_eq!(timeout(60 * SECOND, events.recv()).await, Ok(Some(want)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_dial_or_handshake_connects_as_soon_as_it_ends() {
    let setup = Setup::new(1, SECOND).await;
    let steps: [fn(&Packet) -> bool; 2] = [
        |packet| packet.bytes.is_empty(),
        // The server's SETTINGS frame.
        |packet| packet.bytes.starts_with(&[0, 0]) && packet.bytes.get(3..5) == Some(&[4, 0]),
    ];
    for is_slow in steps {
        for delay in [8 * SECOND, 40 * SECOND] {
            setup.set_client_fault(move |packet| match is_slow(packet) {
                true => Action::Delay(delay),
                false => Action::Pass,
            });
            let took = write(&connect(&setup.network, 1)).await;
            assert!((delay..delay + SECOND).contains(&took), "{took:?}");
        }
    }
}

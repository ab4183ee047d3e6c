//! The proxy leaves a bad connection or path promptly, and keeps a slow one. All times are simulated.

use std::time::Duration;

use quorate::{Coordinator, MemoryLatency};
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{LeaseKeepAliveRequest, PutRequest};
use quorate_proxy::Proxy;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use super::memory_network::{Action, MemoryNetwork, Packet};
use super::{get, put, receive, watch};

const SECOND: Duration = Duration::from_secs(1);
const PROMPT: Duration = Duration::from_millis(750);

struct Setup {
    network: MemoryNetwork,
    /// A client whose connection to a replica is the network's last one.
    client: Channel,
    /// The host of the replica in use.
    used: u64,
    _running: (Vec<Coordinator>, Proxy),
}

impl Setup {
    async fn new() -> Self {
        Self::with_disks(MemoryLatency::default()).await
    }

    async fn with_disks(disk: MemoryLatency) -> Self {
        let (network, names) = (MemoryNetwork::default(), ["a", "b", "c"]);
        let running = (
            network.cluster(&names, 1, disk).await,
            network.proxy(&names).await,
        );
        let client = network.channel();
        write(&client, "first", 0).await;
        let used = network.metric("replica").await;
        Self {
            network,
            client,
            used,
            _running: running,
        }
    }

    fn stall_if(&self, condition: impl Fn(&Packet) -> bool + Send + 'static) {
        self.network.set_fault(move |packet| {
            if condition(packet) {
                Action::Stall
            } else {
                Action::Pass
            }
        });
    }

    /// Drops the HTTP/2 frames that end with `marker`, so that one call hangs on a working connection.
    fn drop_requests_to_used_replica(&self, marker: &'static [u8]) {
        let used = self.used;
        self.network.set_fault(move |packet| {
            if packet.host == used
                && let Some(at) = packet
                    .bytes
                    .windows(marker.len())
                    .position(|bytes| bytes == marker)
            {
                // The headers of the frame and of the gRPC message precede the marker.
                packet.bytes.drain(at - 14..at + marker.len());
            }
            Action::Pass
        });
    }

    async fn switches(&self, reason: &str) -> u64 {
        self.network
            .metric(&format!("switches_total{{reason=\"{reason}\"}}"))
            .await
    }
}

async fn write(client: &Channel, key: &str, bytes: usize) {
    let request = PutRequest {
        value: vec![0; bytes].into(),
        ..put(key)
    };
    KvClient::new(client.clone()).put(request).await.unwrap();
}

async fn promptly<T>(what: &str, call: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let result = timeout(PROMPT, call).await.expect(what);
    println!("{what}: {:?}", began.elapsed());
    result
}

#[tokio::test(start_paused = true)]
async fn a_stalled_connection_is_replaced_each_time() {
    let setup = Setup::new().await;
    for version in 1..=4 {
        let stalled = setup.network.last_connection();
        setup.stall_if(move |packet| packet.connection == stalled);
        promptly("a stalled write", write(&setup.client, "key", 0)).await;
        assert_eq!(get(&setup.client, "key").await.unwrap().version, version);
    }
    assert_eq!(setup.network.metric("stalled_connections").await, 4);
}

#[tokio::test(start_paused = true)]
async fn a_watch_leaves_a_stalled_connection() {
    let setup = Setup::new().await;
    let mut events = watch(setup.client.clone(), "key", &[]).await;
    sleep(SECOND).await;
    let stalled = setup.network.last_connection();
    setup.stall_if(move |packet| packet.connection == stalled);
    write(&setup.network.channel(), "key", 0).await;
    assert_eq!(
        promptly("a stalled watch", receive(&mut events))
            .await
            .events
            .len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_path_that_loses_large_packets_is_left() {
    let setup = Setup::new().await;
    let used = setup.used;
    setup.stall_if(move |packet| packet.host == used && packet.bytes.len() > 1_400);
    promptly("a large request", write(&setup.client, "key", 50_000)).await;
    let used = setup.network.metric("replica").await;
    setup.stall_if(move |packet| packet.host == used && packet.bytes.len() > 1_400);
    assert_eq!(
        promptly("a large response", get(&setup.client, "key"))
            .await
            .unwrap()
            .version,
        1
    );
}

#[tokio::test(start_paused = true)]
async fn slow_lookups_dials_and_first_responses_succeed_in_the_end() {
    for (lookup, dial, settings) in [(6, 0, 0), (0, 5, 0), (0, 0, 10)] {
        let network = MemoryNetwork::default();
        let _cluster = network.cluster(&["a"], 1, MemoryLatency::default()).await;
        network.inner.settings().lookup_delay = lookup * SECOND;
        network.set_fault(move |packet| match &packet.bytes[..] {
            [] => Action::Delay(dial * SECOND),
            // The SETTINGS frame, with which the replica's side of a connection begins.
            [0, 0, _, 4, 0, 0, 0, 0, 0, ..] => Action::Delay(settings * SECOND),
            _ => Action::Pass,
        });
        let _proxy = network.proxy(&["a"]).await;
        let client = network.channel();
        write(&client, "first", 0).await;
        // The client gets a connection of its own, so the dials end.
        sleep((10 + 4 * settings) * SECOND).await;
        let failed = network.metric("failed_dials").await;
        sleep(10 * SECOND).await;
        assert_eq!(network.metric("failed_dials").await, failed);
        write(&client, "second", 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_accepts_no_dials_is_left() {
    for failure in [|| Action::Reset, || Action::Stall] {
        let setup = Setup::new().await;
        let used = setup.used;
        setup.network.set_fault(move |packet| {
            if packet.host == used && packet.bytes.is_empty() {
                failure()
            } else {
                Action::Pass
            }
        });
        let client = setup.network.channel();
        promptly("a failed dial", write(&client, "key", 0)).await;
        sleep(3 * SECOND).await;
        assert_eq!(setup.switches("dial_failed").await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn while_no_replica_accepts_dials_the_open_connections_survive_a_pause_and_a_failover() {
    let setup = Setup::new().await;
    let (used, switches) = (setup.used, setup.network.metric("switches").await);
    let refuse_dials_and = |fault: Box<dyn Fn(u64) -> Action + Send>| {
        setup.network.set_fault(move |packet| {
            if packet.bytes.is_empty() {
                Action::Reset
            } else {
                fault(packet.host)
            }
        });
    };
    refuse_dials_and(Box::new(|_| Action::Pass));
    let new_client = setup.network.channel();
    promptly("a new client", write(&new_client, "key", 0)).await;
    sleep(5 * SECOND).await;
    assert_eq!(setup.network.metric("switches").await, switches);

    refuse_dials_and(Box::new(
        move |host| if host == used { Action::Stall } else { Action::Pass },
    ));
    promptly("a failover without dials", write(&setup.client, "key", 0)).await;

    let end = Instant::now() + 20 * SECOND;
    refuse_dials_and(Box::new(move |_| Action::Delay(end - Instant::now())));
    sleep(20 * SECOND).await;
    promptly("a pause without dials", write(&setup.client, "key", 0)).await;
}

#[tokio::test(start_paused = true)]
async fn calls_continue_promptly_after_a_partition() {
    let setup = Setup::new().await;
    for millis in [500, 2_100, 4_300, 20_000] {
        setup.stall_if(|_| true);
        let lost = timeout(Duration::from_millis(millis), async {
            let _ = KvClient::new(setup.client.clone())
                .put(super::with_headers(put("lost"), &[("grpc-timeout", "60S")]))
                .await;
        });
        lost.await.unwrap_err();
        setup.stall_if(|_| false);
        promptly("a healed partition", write(&setup.client, "key", 0)).await;
    }
    sleep(SECOND).await;
    let last = setup.network.last_connection();
    setup.stall_if(move |packet| packet.connection <= last);
    promptly("all connections stalled", write(&setup.client, "key", 0)).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_serves_probes_but_no_writes_is_left() {
    let setup = Setup::new().await;
    setup.drop_requests_to_used_replica(b"\x0a\x03key");
    promptly("a late call", write(&setup.client, "key", 0)).await;
    assert_eq!(setup.switches("late_call").await, 1);
    assert_eq!(get(&setup.client, "key").await.unwrap().version, 1);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_serves_probes_but_no_renewals_is_left() {
    let setup = Setup::new().await;
    setup.drop_requests_to_used_replica(b"\x08\xff\xff\xff\x7f");
    let id = 0xfff_ffff;
    let renewals = futures_util::stream::iter([LeaseKeepAliveRequest { id }]);
    let responses = LeaseClient::new(setup.client.clone())
        .lease_keep_alive(renewals)
        .await;
    assert_eq!(
        promptly("a late renewal", receive(responses.unwrap().get_mut()))
            .await
            .id,
        id
    );
    assert_eq!(setup.switches("late_renewal").await, 1);
}

#[tokio::test(start_paused = true)]
async fn slow_disks_are_no_fault() {
    let sync = Duration::from_millis(700);
    let setup = Setup::with_disks(MemoryLatency { min: sync, max: sync }).await;
    for _ in 0..10 {
        let began = Instant::now();
        write(&setup.client, "key", 0).await;
        assert!(began.elapsed() < sync + sync / 2, "{:?}", began.elapsed());
    }
    assert_eq!(get(&setup.client, "key").await.unwrap().version, 10);
    assert_eq!(
        setup.switches("late_call").await + setup.network.metric("stalled").await,
        0
    );
}

#[tokio::test(start_paused = true)]
async fn a_large_response_on_a_slow_link_is_not_restarted_by_a_switch() {
    let setup = Setup::new().await;
    write(&setup.client, "key", 1 << 20).await;
    let (used, own, later) = (
        setup.used,
        setup.network.last_connection(),
        Instant::now() + 2 * SECOND,
    );
    setup.network.set_fault(move |packet| {
        if packet.host == used && packet.connection != own && Instant::now() > later {
            Action::Stall
        } else {
            Action::Delay(Duration::from_millis(if packet.bytes.len() > 1_400 {
                200
            } else {
                20
            }))
        }
    });
    assert_eq!(get(&setup.client, "key").await.unwrap().value.len(), 1 << 20);
    assert_eq!(setup.switches("silent").await, 1);
    assert_eq!(setup.network.metric("retries").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_write_without_a_deadline_gets_its_result_after_a_long_partition() {
    let setup = Setup::new().await;
    let end = Instant::now() + 20 * SECOND;
    setup.stall_if(move |_| Instant::now() < end);
    write(&setup.client, "key", 0).await;
    assert_eq!(get(&setup.client, "key").await.unwrap().version, 1);
}

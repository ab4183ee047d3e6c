//! The reconnections of many clients must not overload a replica. All times are simulated.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::{Coordinator, MemoryLatency};
use quorate_api::etcdserverpb::WatchResponse;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_proxy::Proxy;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::memory_network::{Action, MemoryNetwork, Packet};
use super::{put, receive, watch, with_headers};

const CLIENTS: usize = 400;

struct Setup {
    network: MemoryNetwork,
    watches: Vec<Streaming<WatchResponse>>,
    _running: (Vec<Coordinator>, Proxy),
}

impl Setup {
    async fn new() -> Self {
        let (network, names) = (MemoryNetwork::default(), ["a", "b", "c"]);
        let running = (
            network.cluster(&names, 1, MemoryLatency::default()).await,
            network.proxy(&names).await,
        );
        let watches = join_all((0..CLIENTS).map(|_| watch(network.channel(), "key", &[]))).await;
        sleep(Duration::from_secs(5)).await;
        Self {
            network,
            watches,
            _running: running,
        }
    }

    /// Cuts the proxy off from the replica in use. `others` applies to the other replicas.
    async fn lose_replica(&self, others: impl Fn(&Packet) -> Action + Send + 'static) {
        let used = self.network.metric("replica").await;
        self.network.set_fault(move |packet| {
            if packet.host == used {
                Action::Reset
            } else {
                others(packet)
            }
        });
    }

    async fn expect_an_event_within(&mut self, seconds: u64) {
        let deliver = async {
            let request = with_headers(put("key"), &[("grpc-timeout", "60S")]);
            KvClient::new(self.network.channel()).put(request).await.unwrap();
            for watch in &mut self.watches {
                assert_eq!(receive(watch).await.events.len(), 1);
            }
        };
        timeout(Duration::from_secs(seconds), deliver)
            .await
            .expect("every watch gets the event");
    }
}

/// Each replica does one thing at a time, and a new connection costs it this long.
fn slow_to_accept(cost: Duration) -> impl Fn(&Packet) -> Action {
    let busy_until = Mutex::new(BTreeMap::new());
    move |packet| {
        // A response must not wait for the work on later requests.
        if packet.bytes.is_empty() || packet.is_response {
            return Action::Pass;
        }
        let (mut busy_until, now) = (busy_until.lock().unwrap(), Instant::now());
        let until = busy_until.entry(packet.host).or_insert(now);
        if packet.bytes.starts_with(b"PRI * HTTP/2.0") {
            *until = now.max(*until) + cost;
        }
        Action::Delay(*until - now)
    }
}

#[tokio::test(start_paused = true)]
async fn each_client_reconnects_once_to_a_slow_replica() {
    let mut setup = Setup::new().await;
    let switches = setup.network.metric("switches").await;
    setup
        .lose_replica(slow_to_accept(Duration::from_millis(25)))
        .await;
    setup.expect_an_event_within(15).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(setup.network.metric("switches").await, switches + 1);
    assert_eq!(setup.network.metric("resumed_streams").await, CLIENTS as u64);
}

#[tokio::test(start_paused = true)]
async fn queued_clients_follow_a_second_switch() {
    let mut setup = Setup::new().await;
    setup
        .lose_replica(slow_to_accept(Duration::from_millis(25)))
        .await;
    sleep(Duration::from_secs(3)).await;
    setup.lose_replica(|_| Action::Pass).await;
    setup.expect_an_event_within(3).await;
}

#[tokio::test(start_paused = true)]
async fn queued_clients_are_served_while_no_dial_works() {
    for failure in [|| Action::Reset, || Action::Stall] {
        let mut setup = Setup::new().await;
        setup
            .lose_replica(move |packet| {
                if packet.bytes.is_empty() {
                    failure()
                } else {
                    Action::Pass
                }
            })
            .await;
        setup.expect_an_event_within(2).await;
    }
}

//! Counts the round trips of a takeover, as ARCHITECTURE.md draws them. Times are simulated, and syncs are free.

use std::sync::Arc;
use std::time::Duration;

use quorate::{Coordinator, MemoryLatency, unstable};
use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_client::Client;
use tokio::time::{Instant, sleep};

use crate::proxy::memory_network::{Action, MemoryNetwork};

const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Each dial takes a round trip. What the first host of `lossy` sends to the peer port of the second is dropped,
/// and closes its connection.
fn set_faults(network: &MemoryNetwork, lossy: Option<(usize, usize)>) {
    network.inner.set_fault(move |flow, bytes| {
        let is_lossy = lossy == Some((flow.caller, flow.callee)) && flow.address.port() == 2380;
        match bytes.is_empty() {
            true => Action::Delay(ROUND_TRIP),
            false if is_lossy && !flow.is_response => Action::Reset,
            false => Action::Pass,
        }
    });
}

/// The round trips from the leader's crash to the response to a later write: for the Rust client, or for an etcd client
/// at the follower that lacks the last entry, and so does not win.
async fn takeover(uses_etcd_api: bool, lagging_offset: u8) -> f64 {
    let network = MemoryNetwork::default();
    network.inner.settings().relayed_ports = None;
    network.inner.delay(|_| ROUND_TRIP / 2);
    set_faults(&network, None);
    let mut replicas = network
        .cluster(&["a", "b", "c"], 1, MemoryLatency::default())
        .await;
    let client = Client::builder(["a:2379"]).network(Arc::new(network.inner.clone()));
    let pool = client.connect().unwrap().pool("pool");
    sleep(Duration::from_secs(10)).await;
    let is_leader = |replica: &Coordinator| unstable::replica(replica).leadership().borrow().is_me;
    let position = u8::try_from(replicas.iter().position(is_leader).unwrap()).unwrap();
    let (leader, lagging) = (position + 1, (position + lagging_offset) % 3 + 1);
    let mut etcd = KvClient::new(network.channel_to(&format!("127.0.1.{lagging}:2379")));
    let put = PutRequest {
        key: "key".into(),
        ..Default::default()
    };
    etcd.put(put.clone()).await.unwrap();
    pool.put("before", "", 1).await.unwrap();
    sleep(Duration::from_secs(1)).await;

    set_faults(&network, Some((leader.into(), lagging.into())));
    let later_write = async {
        sleep(ROUND_TRIP).await;
        drop(replicas.remove(position.into()));
        let crashed_at = Instant::now();
        if uses_etcd_api {
            // A write that the follower still forwards to the dead leader has an unknown outcome.
            sleep(ROUND_TRIP).await;
            etcd.put(put).await.unwrap();
        } else {
            pool.put("later", "", 1).await.unwrap();
        }
        crashed_at.elapsed().div_duration_f64(ROUND_TRIP)
    };
    let (in_flight, round_trips) = tokio::join!(pool.put("in flight", "", 1), later_write);
    in_flight.unwrap();
    round_trips
}

#[tokio::test(start_paused = true)]
async fn the_rust_client_writes_after_five_and_a_half_round_trips() {
    for lagging_offset in [1, 2] {
        let round_trips = takeover(false, lagging_offset).await;
        assert!((5.5..5.8).contains(&round_trips), "{round_trips}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_etcd_client_at_a_follower_writes_after_six() {
    for lagging_offset in [1, 2] {
        let round_trips = takeover(true, lagging_offset).await;
        assert!((6.0..6.3).contains(&round_trips), "{round_trips}");
    }
}

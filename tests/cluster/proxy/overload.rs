//! While every replica lacks CPU, a switch only adds load. All times are simulated.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::MemoryLatency;
use quorate_api::etcdserverpb::kv_client::KvClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use super::memory_network::{Action, MemoryNetwork, Packet};
use super::put;

const SECOND: Duration = Duration::from_secs(1);
const CLIENTS: usize = 20;
const REPLICAS: [&str; 3] = ["a", "b", "c"];

/// Each replica handles one packet at a time, so the one in use is always the slowest.
fn short_of_cpu(cost: Duration) -> impl Fn(&Packet) -> Action {
    let busy_until = Mutex::new(BTreeMap::new());
    move |packet| {
        let (mut busy_until, now) = (busy_until.lock().unwrap(), Instant::now());
        let until = busy_until.entry(packet.host).or_insert(now);
        *until = now.max(*until) + cost;
        Action::Delay(*until - now)
    }
}

/// Returns the host of that replica. `others` applies to the other replicas.
async fn freeze_replica_in_use(
    network: &MemoryNetwork,
    others: impl Fn(&Packet) -> Action + Send + 'static,
) -> u64 {
    let used = network.metric("replica").await;
    network.set_fault(move |packet| {
        if packet.host == used {
            Action::Stall
        } else {
            others(packet)
        }
    });
    used
}

/// Writes for `duration`, and returns how many writes missed the usual deadline of 4 s.
async fn failed_writes(clients: &[Channel], duration: Duration) -> usize {
    let end = Instant::now() + duration;
    let writers = clients.iter().map(async |client| {
        let (mut kv, mut failed) = (KvClient::new(client.clone()), 0);
        while Instant::now() < end {
            let result = timeout(4 * SECOND, kv.put(put("key"))).await;
            failed += usize::from(!matches!(result, Ok(Ok(_))));
            sleep(SECOND / 10).await;
        }
        failed
    });
    join_all(writers).await.into_iter().sum()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn the_switches_become_rare_while_all_replicas_are_slow_and_are_prompt_afterwards() {
    for cost_ms in [3, 10, 25] {
        let network = MemoryNetwork::default();
        let _cluster = network.cluster(&REPLICAS, 1, MemoryLatency::default()).await;
        let _proxy = network.proxy(&REPLICAS).await;
        let clients: Vec<_> = (0..CLIENTS).map(|_| network.channel()).collect();
        assert_eq!(failed_writes(&clients, SECOND).await, 0);

        let slow = short_of_cpu(Duration::from_millis(cost_ms));
        network.set_fault(move |packet| slow(packet));
        // The proxy needs a few switches to find out that no replica is better.
        failed_writes(&clients, 20 * SECOND).await;
        let before = network.metric("switches").await;
        let failed = failed_writes(&clients, 30 * SECOND).await;
        let switches = network.metric("switches").await - before;
        assert!(
            switches <= 2 && failed == 0,
            "{cost_ms} ms for a packet: {failed} writes failed, {switches} switches"
        );

        network.set_fault(|_| Action::Pass);
        sleep(3 * SECOND).await;
        freeze_replica_in_use(&network, |_| Action::Pass).await;
        let mut kv = KvClient::new(clients[0].clone());
        let write = timeout(SECOND, kv.put(put("key"))).await;
        write.expect("a prompt switch").unwrap();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn a_replica_that_freezes_while_all_are_slow_is_left() {
    let network = MemoryNetwork::default();
    let _cluster = network.cluster(&REPLICAS, 1, MemoryLatency::default()).await;
    let _proxy = network.proxy(&REPLICAS).await;
    let clients: Vec<_> = (0..CLIENTS).map(|_| network.channel()).collect();
    let cost = Duration::from_millis(25);
    let slow = short_of_cpu(cost);
    network.set_fault(move |packet| slow(packet));
    failed_writes(&clients, 20 * SECOND).await;

    let frozen = freeze_replica_in_use(&network, short_of_cpu(cost)).await;
    let switches = network.metric("switches").await;
    // All clients keep writing. Without their load no replica is slow, and the proxy ends its backoff.
    failed_writes(&clients, 9 * SECOND).await;
    assert_ne!(network.metric("replica").await, frozen);
    assert_eq!(failed_writes(&clients, 20 * SECOND).await, 0);
    assert_eq!(network.metric("switches").await, switches + 1);
}

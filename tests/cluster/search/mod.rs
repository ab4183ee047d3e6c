//! Checks that a search always finds each row exactly once.
//!
//! A simulated proxy counts rows continuously, by querying the shard leaders and the nodes that they name.
//! Meanwhile segments are flushed, compacted and moved, and Quorate replicas are killed. When a query node
//! dies, rows may be missing until other nodes have loaded its segments, but no row is ever counted twice.
//!
//! The query nodes are SDK workers in this process. [`QueryNodes`] stands in for their memory, their files
//! and the message queue.

mod nodes;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_client::{Client, v1};
use quorate_workers::{SimulationConfig, WorkerName};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::{LONG_TIMEOUT, TestCluster, kill};
use nodes::QueryNodes;
use writer::Writer;

const COLLECTION: &str = "books";
const SHARDS: u32 = 2;
const REPLICAS: u32 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Starts a simulated proxy that counts rows until it is aborted or a check fails.
fn start_searching(nodes: &Arc<QueryNodes>, client: &Client) -> JoinHandle<()> {
    let (nodes, client) = (Arc::clone(nodes), client.clone());
    tokio::spawn(async move {
        loop {
            nodes.search_all_shards(&client).await;
            sleep(Duration::from_millis(2)).await;
        }
    })
}

fn leader_of_shard_0(nodes: &QueryNodes) -> String {
    let states = nodes.states();
    let first = states.shard_leaders.keys().find(|(_, _, shard)| *shard == 0);
    first.expect("shard 0 has a leader").0.clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_always_finds_each_row_exactly_once() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
    let nodes = Arc::new(QueryNodes::default());
    nodes.is_degraded.store(true, Ordering::SeqCst);
    let name = WorkerName::with_default_prefix(v1::WorkerKind::DataNode, 1);
    let simulation = SimulationConfig {
        speed: 20.0,
        ..SimulationConfig::default()
    };
    let _data = quorate_workers::start(&client, &name, simulation, |_| {}, |worker| worker)
        .await
        .unwrap();
    let mut workers = BTreeMap::new();
    for name in ["q1", "q2", "q3", "q4"] {
        workers.insert(name.to_owned(), nodes.start(&client, name).await);
    }
    let writer = Writer::new(&client, &nodes).await;
    writer.load().await;
    writer.insert().await;
    nodes.wait_until_recovered(&client, "initial load").await;
    let proxy = start_searching(&nodes, &client);

    // Flush while more rows arrive.
    for segments in 1..=3 {
        writer.flush().await;
        writer.insert().await;
        writer.wait_until_flushed(segments).await;
    }
    writer.compact().await;
    writer.flush().await;
    writer.wait_until_flushed(2).await;
    // Compact again, whether or not the replaced segments are loaded everywhere yet.
    writer.compact().await;
    writer.insert().await;

    // Move segments to new nodes.
    workers.insert("q5".to_owned(), nodes.start(&client, "q5").await);
    workers.insert("q6".to_owned(), nodes.start(&client, "q6").await);
    let leader = leader_of_shard_0(&nodes);
    writer.drain(&leader, workers.remove(&leader).unwrap()).await;

    // Killing the Quorate leader must not affect searches.
    writer.flush().await;
    let replica = cluster.leader().await;
    kill(replica).await;
    replica.start().unwrap();
    writer.insert().await;
    writer.wait_until_flushed(2).await;
    writer.compact().await;
    assert!(!proxy.is_finished(), "{:?}", proxy.await);

    // Kill a shard leader while it is the only node that has a segment.
    writer.flush().await;
    writer.wait_until_flushed(2).await;
    let leader = leader_of_shard_0(&nodes);
    nodes.kill(&leader, workers.remove(&leader).unwrap());
    nodes
        .wait_until_recovered(&client, "the leader of a shard was killed")
        .await;
    writer.insert().await;
    let name = workers.keys().next().unwrap().clone();
    nodes.kill(&name, workers.remove(&name).unwrap());
    workers.insert("q7".to_owned(), nodes.start(&client, "q7").await);
    nodes
        .wait_until_recovered(&client, "another node was killed")
        .await;
    writer.flush().await;
    writer.wait_until_flushed(3).await;
    writer.compact().await;
    writer.wait_until_flushed(1).await;

    assert!(!proxy.is_finished(), "{:?}", proxy.await);
    proxy.abort();
    let counted = nodes.complete_searches.load(Ordering::Relaxed);
    println!("{counted} searches of a shard found every row once");
    assert!(counted > 1_000, "too few searches to test anything");
    client.close().await;
}

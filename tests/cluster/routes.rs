//! Routers under faults and in large numbers.

use std::future::pending;
use std::time::{Duration, Instant};

use quorate_api::v1::pool_item::State;
use quorate_client::{Client, PoolWorker, Worker};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::time::sleep;

use crate::support::{LONG_TIMEOUT, STALL_LIMIT, TestCluster, WAIT, run_with_stable_leader};

fn connect(cluster: &TestCluster) -> Client {
    Client::builder(cluster.seeds())
        .deadline(LONG_TIMEOUT)
        .connect()
        .unwrap()
}

async fn worker(client: &Client, name: &str) -> PoolWorker {
    let started = Worker::pool(client, "p", name)
        .ttl(LONG_TIMEOUT)
        .start(|item| async move {
            item.ready();
            pending().await
        });
    started.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn a_router_leaves_a_frozen_replica() {
    let cluster = TestCluster::start(3).await;
    let client = connect(&cluster);
    let _worker = worker(&client, "a").await;
    let routes = connect(&cluster).pool("p").routes().await.unwrap();
    for process in cluster.processes() {
        process.pause().unwrap();
        client.pool("p").put(process.name(), "", 1).await.unwrap();
        assert_eq!(routes.owner(process.name()).await.unwrap().name, "a");
        process.resume().unwrap();
        cluster.leader().await;
    }
}

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn a_thousand_routers_follow_the_death_of_a_worker_without_an_election() {
    const ITEMS: usize = 10_000;
    const ROUTERS: usize = 1_000;
    // Each router has a connection to each replica.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    // The workers must not wait behind the routers' tasks.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        let cluster = TestCluster::start(3).await;
        let before = cluster.leader_and_term().await;
        let (client, doomed) = (connect(&cluster), connect(&cluster));
        let mut workers = vec![worker(&doomed, "doomed").await];
        for number in 1..10 {
            workers.push(worker(&client, &format!("w{number}")).await);
        }
        let pool = client.pool("p");
        pool.put_all((0..ITEMS).map(|key| (key.to_string(), "", 1)))
            .await
            .unwrap();
        let mut routers = vec![pool.routes().await.unwrap()];
        let mut lost = Vec::new();
        for key in 0..ITEMS {
            let owner = routers[0].owner(&key.to_string()).await.unwrap();
            lost.extend((owner.name == "doomed").then_some(owner));
        }
        assert!(lost.len() > ITEMS / 20);
        while routers.len() < ROUTERS {
            let builder = Client::builder(cluster.seeds()).deadline(LONG_TIMEOUT);
            let opened = runtime.spawn(async { builder.connect()?.pool("p").routes().await });
            routers.push(opened.await.unwrap().unwrap());
        }

        // Its connections close without a message, as after a kill.
        doomed.close().await;
        let died = Instant::now();
        let followers = routers.iter().map(async |routes| {
            for old in &lost {
                while routes.get(&old.key).is_none_or(|new| new.token <= old.token) {
                    assert!(
                        died.elapsed() < LONG_TIMEOUT,
                        "{old:?} has no successor in a table that is {:?} old",
                        routes.staleness()
                    );
                    sleep(Duration::from_millis(200)).await;
                }
            }
            died.elapsed()
        });
        let mut times = futures_util::future::join_all(followers).await;
        times.sort();
        println!(
            "{} items moved; the routers had them after {:?} to {:?}",
            lost.len(),
            times[0],
            times[ROUTERS - 1]
        );

        WAIT.until("current routes", async || {
            let items = pool.list().await.unwrap();
            assert_eq!(items.len(), ITEMS);
            // Each item is compared at a tenth of the routers.
            items.iter().enumerate().all(|(index, item)| {
                let mut owners = routers[index % 10..]
                    .iter()
                    .step_by(10)
                    .map(|routes| routes.get(&item.key));
                item.state() == State::Ready
                    && item.owner != "doomed"
                    && owners.all(|owner| {
                        owner.is_some_and(|owner| owner.name == item.owner && owner.token == item.token)
                    })
            })
        })
        .await;
        leader_check.unchanged(before, cluster.leader_and_term().await, "under the routers");
    });
}

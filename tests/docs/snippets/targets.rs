//! Runs the code of docs/build/targets.md.

#![allow(clippy::unit_arg)]

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::TestCoordinator;
use quorate_client::{Error, Item, Worker};
use tokio::time::{sleep, timeout};

include!(concat!(env!("OUT_DIR"), "/targets.rs"));

async fn load_slowly(item: Item) -> Result<(), quorate_client::HandlerError> {
    item.loading();
    sleep(Duration::from_secs(2)).await;
    item.ready();
    std::future::pending().await
}

#[tokio::test(start_paused = true)]
async fn replicas_respect_memory_and_zones_and_a_roll_keeps_them_in_service() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(|builder| builder.leader_task(place)).await?;
    let (leader, client) = (coordinator.leader(), coordinator.client());
    let mut workers = Vec::new();
    for (name, memory_mb) in [
        ("a1", 10),
        ("a2", 10),
        ("a3", 10),
        ("b1", 10),
        ("b2", 10),
        ("c1", 3),
    ] {
        let worker = Worker::pool(client, POOL, name)
            .capacity(memory_mb)
            .zone(&name[..1]);
        workers.push(worker.start(load_slowly).await?);
    }
    let add = leader.transact(|tx| {
        for (key, size_mb) in [("llama/v1/0", 6), ("llama/v1/1", 6), ("huge/v1/0", 90)] {
            add_replica(tx, key, size_mb);
        }
        Ok(())
    });
    add.await?;
    sleep(Duration::from_secs(5)).await;
    let (pool, routes) = (client.pool(POOL), client.pool(POOL).routes().await?);
    let zones = BTreeSet::from_iter(
        routes
            .owners("llama/")
            .iter()
            .map(|owner| owner.name[..1].to_owned()),
    );
    assert_eq!(Vec::from_iter(zones), ["a", "b"]);
    let huge = pool.get("huge/v1/0").await?.ok_or("no item")?;
    assert_eq!(
        (&*huge.owner, &*huge.waits_for),
        ("", "no worker has enough free memory")
    );

    let watch_service = async {
        let mut owners = routes.owners("llama/");
        while owners.len() > 2 || owners.iter().any(|owner| owner.key.contains("v1")) {
            owners = routes.next_owners("llama/", &owners).await?;
            assert!(BTreeSet::from_iter(owners.iter().map(|owner| &owner.name)).len() >= 2);
        }
        Ok::<_, Error>(owners)
    };
    let both = async { tokio::join!(roll(leader, "llama/v1", "llama/v2", 2, 6), watch_service) };
    let (rolled, owners) = timeout(Duration::from_secs(60), both).await?;
    rolled?;

    let drained = &owners?[0].name;
    pool.drain(drained).await?;
    sleep(Duration::from_secs(5)).await;
    let owners = routes.owners("llama/v2/");
    assert!(owners.len() == 2 && owners.iter().all(|owner| owner.name != *drained));
    Ok(())
}

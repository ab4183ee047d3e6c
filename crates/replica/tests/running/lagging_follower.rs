//! A follower that is far behind is not ready, and resumes an interrupted snapshot transfer.

use futures_util::future::join_all;
use quorate_coordinator::AllocId;
use quorate_machine::Command;
use quorate_replica::{Readiness, SnapshotEvery};

use crate::harness::{TestCluster, WAIT, in_30s, put};

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn an_interrupted_snapshot_transfer_resumes() {
    for (name, received_halves) in [("half received", 1), ("all received", 2)] {
        let mut cluster = TestCluster::new(3);
        cluster.snapshot = SnapshotEvery {
            entries: 400,
            keep: 10,
        };
        for index in 0..3 {
            cluster.start(index).await;
        }
        let leader = cluster.leader().await;
        let lagging = (leader + 1) % 3;
        cluster.crash(lagging);
        for number in 0..450 {
            cluster.propose(leader, put(number, 8 * 1_024)).await.unwrap();
        }
        WAIT.until("a purged log", async || cluster.replica(leader).status().purged)
            .await;
        let mut file = cluster.nodes[&leader]
            .store
            .open_snapshot()
            .await
            .unwrap()
            .unwrap();
        let id = file.snapshot().id;
        assert!(id.bytes > 2 << 20, "{name}: {id:?}");
        let received = (id.bytes * received_halves / 2) as usize;
        let mut bytes = Vec::new();
        while bytes.len() < received {
            bytes.extend(
                file.read_range(bytes.len() as u64, received - bytes.len())
                    .await
                    .unwrap(),
            );
        }
        cluster.partial_snapshot = Some((id, bytes));
        cluster.start(lagging).await;
        // A read fails until the replica has started Raft, so wait for that first.
        WAIT.until("the follower starts", async || {
            cluster.replica(lagging).identity()
        })
        .await;

        let want = cluster.replica(leader).read(in_30s()).await.unwrap();
        let got = cluster.replica(lagging).read_anywhere(in_30s()).await.unwrap();
        assert_eq!(got.content_digest(), want.content_digest(), "{name}");
        assert_eq!(cluster.nodes[&lagging].store.snapshot().unwrap().id, id, "{name}");
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_follower_that_lacks_few_but_large_entries_is_not_ready() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    cluster.crash(lagging);
    let replica = cluster.replica(leader);
    let write = |number| replica.propose_anywhere(put(number, 8 * 1_024), in_30s());
    let written = join_all((0..1_000).map(write)).await;
    let last = written.into_iter().map(|written| written.unwrap().1).max();
    cluster.start(lagging).await;

    let replica = cluster.replica(lagging);
    let is_ready = || (replica.readiness() == Readiness::Ready).then(|| replica.status().applied);
    let applied = WAIT.until("the follower is ready", async || is_ready()).await;
    assert!(applied >= last, "ready at {applied:?} of {last:?}");
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_follower_is_not_ready_until_it_has_nearly_caught_up() {
    // Batches of 1,000 entries to write. A ready replica may lag by at most 5,000 entries.
    const BATCHES: u64 = 15;
    for (name, entries) in [("from the log", 1_000_000), ("from a snapshot", 10_000)] {
        let mut cluster = TestCluster::new(3);
        cluster.snapshot = SnapshotEvery { entries, keep: 10 };
        for index in 0..3 {
            cluster.start(index).await;
        }
        let leader = cluster.leader().await;
        let lagging = (leader + 1) % 3;
        cluster.crash(lagging);
        let replica = cluster.replica(leader);
        for _ in 0..BATCHES {
            let write = |_| replica.propose_anywhere(Command::from(AllocId { count: 1 }), in_30s());
            for written in join_all((0..1_000).map(write)).await {
                written.unwrap().0.unwrap();
            }
        }
        cluster.start(lagging).await;

        let replica = cluster.replica(lagging);
        let is_ready = || (replica.readiness() == Readiness::Ready).then(|| replica.status().applied);
        let applied = WAIT.until("the follower is ready", async || is_ready()).await;
        let applied = applied.map_or(0, |applied| applied.0);
        assert!(applied >= (BATCHES - 5) * 1_000, "{name}: ready at {applied}");
    }
}

//! A follower gets the commit index at once if its clients need it, and after a short delay otherwise.
//!
//! The clock is paused and only syncs take time, so any other elapsed time is a delay.

use std::sync::Arc;
use std::time::Duration;

use quorate_replica::{Profile, Replica, SnapshotEvery};
use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore, Store};
use quorate_test_network::TestNetwork;
use quorate_types::Index;
use tokio::time::{Instant, sleep};

use crate::harness::{create_database, in_30s, put};
use crate::paused;

const DELAY_MAX: Duration = Duration::from_millis(10);
/// After this many writes, earlier requests at a follower no longer make its commits prompt.
const WRITES: usize = 40;
/// The shortest sync takes one tick of the timer.
const SYNC: Duration = Duration::from_millis(1);
/// Lets everything that needs no timer happen.
const SETTLE: Duration = Duration::from_millis(1);

/// Runs `test` with a leader and one of its followers.
fn run(test: impl AsyncFnOnce(&Replica, &Replica)) {
    paused::run(async {
        let (min, max) = (Duration::ZERO, Duration::ZERO);
        let open = |()| -> Arc<dyn Store> {
            Arc::new(MemoryStore::open(&MemoryDisk::new(), MemoryLatency { min, max }).unwrap())
        };
        let (network, profiles, stores) = (TestNetwork::new(), [Profile::Zone; 3], [(); 3].map(open));
        let replicas =
            paused::cluster_with_stores(&network, &profiles, &stores, SnapshotEvery::default()).await;
        // Registers the follower as a client.
        let proposed = replicas[1].propose_anywhere(put(0, 1), in_30s()).await;
        proposed.unwrap().0.unwrap();
        test(&replicas[0], &replicas[1]).await;
    });
}

/// Returns the index of the last write.
async fn write_many(leader: &Replica) -> Index {
    let mut last = Index(0);
    for key in 0..WRITES {
        last = leader.propose(&put(key, 1), None, in_30s()).await.unwrap().index;
    }
    last
}

fn has_applied(replica: &Replica, index: Index) -> bool {
    replica.stale_image().unwrap().applied_index() >= Some(index)
}

#[test]
fn an_unused_follower_gets_the_commit_index_after_a_bounded_delay() {
    run(async |leader, follower| {
        // A heartbeat can carry the index earlier, but not in each of these rounds.
        let mut delayed = 0;
        for _ in 0..5 {
            let last = write_many(leader).await;
            sleep(SETTLE).await;
            assert!(
                has_applied(follower, Index(last.0 - 1)),
                "the next append carries it"
            );
            delayed += usize::from(!has_applied(follower, last));
            sleep(DELAY_MAX).await;
            assert!(has_applied(follower, last));
        }
        assert!(delayed >= 3, "{delayed}");
    });
}

#[test]
fn requests_at_an_unused_follower_do_not_wait() {
    run(async |leader, follower| {
        let began = Instant::now();
        let last = write_many(leader).await;
        let image = follower.read_anywhere(in_30s()).await.unwrap();
        assert!(image.applied_index() >= Some(last));
        write_many(leader).await;
        let proposed = follower.propose_anywhere(put(0, 1), in_30s()).await;
        proposed.unwrap().0.unwrap();
        assert_eq!(began.elapsed(), SYNC * (2 * WRITES as u32 + 1));
    });
}

#[test]
fn watchers_do_not_wait() {
    run(async |leader, follower| {
        let began = Instant::now();
        let mut revisions = follower.kv_revisions().await;
        write_many(leader).await;
        let image = leader.stale_image().unwrap();
        revisions
            .wait_for(|revision| *revision >= image.kv_revision())
            .await
            .unwrap();
        drop(revisions);

        let mut watcher = follower.watch(image.revision().next()).unwrap();
        write_many(leader).await;
        leader
            .propose(&create_database("watched"), None, in_30s())
            .await
            .unwrap();
        watcher.next().await.unwrap();
        assert_eq!(began.elapsed(), SYNC * (2 * WRITES as u32 + 1));
    });
}

#[test]
fn a_stale_read_makes_the_next_commits_prompt() {
    run(async |leader, follower| {
        let mut last = write_many(leader).await;
        has_applied(follower, last);
        for key in 0..WRITES {
            last = leader.propose(&put(key, 1), None, in_30s()).await.unwrap().index;
            sleep(SETTLE).await;
            assert!(has_applied(follower, last), "{key}");
        }
    });
}

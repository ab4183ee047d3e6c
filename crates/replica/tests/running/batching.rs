//! Tests that concurrent writes are batched, and that no write waits for a batching timer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_coordinator::AllocId;
use quorate_machine::Command;
use quorate_replica::{Profile, SnapshotEvery};
use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore, Store};
use quorate_test_network::TestNetwork;
use tokio::time::Instant;

use crate::harness::in_30s;
use crate::paused;

const WRITES: u32 = 20;
const SYNC: Duration = Duration::from_millis(1);

/// Only disk syncs take simulated time here, so any wait for a batching timer would be visible.
#[test]
fn a_write_waits_only_for_the_batches_before_it() {
    paused::run(async {
        let latency = MemoryLatency { min: SYNC, max: SYNC };
        let open =
            |()| -> Arc<dyn Store> { Arc::new(MemoryStore::open(&MemoryDisk::new(), latency).unwrap()) };
        let (network, profiles, stores) = (TestNetwork::new(), [Profile::Zone; 3], [(); 3].map(open));
        let replicas =
            &paused::cluster_with_stores(&network, &profiles, &stores, SnapshotEvery::default()).await;
        let time_for = async |writers: usize| {
            let begun = Instant::now();
            let write = |writer: usize| async move {
                for _ in 0..WRITES {
                    let command = Command::from(AllocId { count: 1 });
                    let written = replicas[writer % 3].propose_anywhere(command, in_30s()).await;
                    written.unwrap().0.unwrap();
                }
            };
            join_all((0..writers).map(write)).await;
            begun.elapsed()
        };
        // Warm up: the first write at each replica needs an extra log entry, to register a client session.
        time_for(3).await;
        let alone = time_for(1).await;
        assert!(alone <= 2 * WRITES * SYNC, "one writer: {alone:?}");
        for writers in [4, 16, 64] {
            let together = time_for(writers).await;
            assert!(
                together <= 4 * alone,
                "{writers} writers: {together:?}, one writer: {alone:?}"
            );
        }
    });
}

//! Constant data on the smallest volumes that the guide allows. However fast the clients overwrite it, no put fails.

use futures_util::future::join_all;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{CompactionRequest, DefragmentRequest, PutRequest, RequestOp, TxnRequest};

use crate::Test;
use crate::support::{TestCluster, with_cluster};
use crate::volumes::{Volume, config_on};

pub(crate) const LOOP_DEVICE_TESTS: &[Test] = &[
    ("the_smallest_volume_takes_small_rows_on_ext4", || {
        overwrite(Volume::ext4, SMALL_ROWS)
    }),
    ("the_smallest_volume_takes_large_rows_on_ext4", || {
        overwrite(Volume::ext4, LARGE_ROWS)
    }),
];

pub(crate) const XFS_AND_BTRFS_TESTS: &[Test] = &[
    ("the_smallest_volume_takes_small_rows_on_xfs", || {
        overwrite(Volume::xfs, SMALL_ROWS)
    }),
    ("the_smallest_volume_takes_large_rows_on_xfs", || {
        overwrite(Volume::xfs, LARGE_ROWS)
    }),
    ("the_smallest_volume_takes_small_rows_on_btrfs", || {
        overwrite(Volume::btrfs, SMALL_ROWS)
    }),
    ("the_smallest_volume_takes_large_rows_on_btrfs", || {
        overwrite(Volume::btrfs, LARGE_ROWS)
    }),
];

#[derive(Clone, Copy)]
struct Rows {
    transactions: usize,
    per_transaction: usize,
    value_bytes: usize,
}

const SMALL_ROWS: Rows = Rows {
    transactions: 800,
    per_transaction: 125,
    value_bytes: 30,
};
const LARGE_ROWS: Rows = Rows {
    transactions: 100,
    per_transaction: 1,
    value_bytes: 400_000,
};
/// These give every replica the largest reserve, and the largest margin.
const VOLUME_MIB: u32 = 640;
/// The guide's 64 MiB beside two snapshots, without the reserve.
const EXTRA_MIB: u64 = 32;
const CLIENTS: usize = 4;
const HOT_VALUE_BYTES: usize = 250_000;
/// The puts add up to several times the room that the log has.
const ROUNDS: usize = 120;

/// Returns the revision.
async fn put(cluster: &TestCluster, host: usize, keys: Vec<String>, value_bytes: usize) -> i64 {
    let put = |key: String| RequestOp {
        request: Some(Op::RequestPut(PutRequest {
            key: key.into_bytes().into(),
            value: vec![b'v'; value_bytes].into(),
            ..PutRequest::default()
        })),
    };
    let request = TxnRequest {
        success: keys.into_iter().map(put).collect(),
        ..TxnRequest::default()
    };
    let response = KvClient::new(cluster.channel(host)).txn(request).await;
    response.unwrap().into_inner().header.unwrap().revision
}

async fn compact(cluster: &TestCluster, revision: i64) {
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    KvClient::new(cluster.channel(0)).compact(request).await.unwrap();
}

async fn overwrite_hot_keys(cluster: &TestCluster) {
    let client = |client: usize| {
        put(
            cluster,
            client % 3,
            vec![format!("hot/{client}")],
            HOT_VALUE_BYTES,
        )
    };
    let revisions = join_all((0..CLIENTS).map(client)).await;
    compact(cluster, revisions.into_iter().max().unwrap()).await;
}

fn overwrite(volume: fn(u32) -> Volume, rows: Rows) {
    let volumes = [VOLUME_MIB; 3].map(volume);
    with_cluster(config_on(&volumes), async |cluster| {
        let leader = cluster.leader().await;
        for transaction in 0..rows.transactions {
            let keys = (0..rows.per_transaction).map(|row| format!("/items/{transaction:04}/{row:03}"));
            put(cluster, leader, keys.collect(), rows.value_bytes).await;
        }
        overwrite_hot_keys(cluster).await;
        for (host, volume) in volumes.iter().enumerate() {
            // A follower has applied the compaction once its own write returns.
            put(cluster, host, vec!["applied".to_owned()], 1).await;
            let mut maintenance = MaintenanceClient::new(cluster.channel(host));
            maintenance.defragment(DefragmentRequest {}).await.unwrap();
            volume.fill_to((volume.bytes_in("data/snapshots") >> 20) + EXTRA_MIB);
        }
        for _ in 0..ROUNDS {
            overwrite_hot_keys(cluster).await;
        }
        for process in cluster.processes() {
            let log = process.log();
            assert_eq!(
                log.lines().find(|line| line.contains("disk space is short")),
                None
            );
        }
    });
}

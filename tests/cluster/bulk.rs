//! Log entries that take longer to apply than an election timeout must not cause an election.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

use crate::support::{LONG_TIMEOUT, STALL_LIMIT, TestCluster, run_with_stable_leader};

const BATCHES: i64 = 40;
const KEYS_PER_BATCH: i64 = 2_500;

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn a_large_delete_and_compaction_cause_no_leader_change() {
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        let cluster = TestCluster::start_with(3, |config| config.argument("--max-txn-ops=2500")).await;
        let address = format!("http://{}", cluster.leader().await.client_address());
        let mut kv = KvClient::connect(address).await.unwrap();
        for batch in 0..BATCHES {
            let put = |number| PutRequest {
                key: format!("p/{batch}/{number}").into(),
                ..PutRequest::default()
            };
            let op = |number| RequestOp {
                request: Some(Op::RequestPut(put(number))),
            };
            let success = (0..KEYS_PER_BATCH).map(op).collect();
            let txn = TxnRequest {
                success,
                ..TxnRequest::default()
            };
            kv.txn(txn).await.unwrap();
        }
        let load = cluster.start_workload("bulk").await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let before = cluster.leader_and_term().await;

        let delete = DeleteRangeRequest {
            key: "p/".into(),
            range_end: "p0".into(),
            prev_kv: false,
        };
        let deleted = kv.delete_range(delete).await.unwrap().into_inner();
        assert_eq!(deleted.deleted, BATCHES * KEYS_PER_BATCH);
        let revision = deleted.header.unwrap().revision;
        let physical = true;
        let compaction = CompactionRequest { revision, physical };
        kv.compact(compaction).await.unwrap();

        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let after = cluster.leader_and_term().await;
        leader_check.unchanged(before, after, "during the bulk work");
        cluster.check_workload_without_failures(load).await;
    });
}

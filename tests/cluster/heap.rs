//! Checks the size and the page size of a replica's heap (`crates/quorate/src/huge_pages.rs`).

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest};

use crate::support::{TestCluster, WAIT, channel};

/// The number of KiB in the first line of `text` that starts with `field`.
fn kib(text: &str, field: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

/// The resident KiB of the mappings with the flag `nh`, which excludes them from huge pages.
fn kib_in_small_pages(pid: u32) -> u64 {
    let smaps = std::fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap();
    let sizes = smaps.lines().filter(|line| line.starts_with("Rss:"));
    let flags = smaps.lines().filter(|line| line.starts_with("VmFlags:"));
    let excluded = sizes.zip(flags).filter(|(_, flags)| flags.contains(" nh"));
    excluded.map(|(size, _)| kib(size, "Rss:")).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_replica_is_small_and_a_large_one_gets_huge_pages() {
    let cluster = TestCluster::start(1).await;
    let replica = &cluster.processes()[0];
    let pid = replica.pid().unwrap();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    assert!(kib(&status, "RssAnon:") < 64 << 10, "{status}");

    let mut kv = KvClient::new(channel(&replica.client_address()));
    for key in 0..100 {
        let put = PutRequest {
            key: key.to_string().into(),
            value: vec![1; 1 << 20].into(),
            ..Default::default()
        };
        kv.put(put).await.unwrap();
    }
    let setting = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if setting.is_ok_and(|setting| !setting.contains("[never]")) {
        WAIT.until("huge pages", async || kib_in_small_pages(pid) < 48 << 10)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_is_returned_although_the_remaining_keys_were_scattered() {
    let cluster = TestCluster::start(1).await;
    let replica = &cluster.processes()[0];
    let status = format!("/proc/{}/status", replica.pid().unwrap());
    let resident_mib = || kib(&std::fs::read_to_string(&status).unwrap(), "RssAnon:") >> 10;
    let mut kv = KvClient::new(channel(&replica.client_address()));
    // The allocator puts twelve of these values in a page, so each page keeps one.
    for number in 0..400 {
        let put = PutRequest {
            key: format!("{}/{number}", number % 10).into(),
            value: vec![1; 320_000].into(),
            ..Default::default()
        };
        kv.put(put).await.unwrap();
    }
    let full_mib = resident_mib();
    let delete = DeleteRangeRequest {
        key: "1".into(),
        range_end: "a".into(),
        ..Default::default()
    };
    let revision = kv
        .delete_range(delete)
        .await
        .unwrap()
        .into_inner()
        .header
        .unwrap()
        .revision;
    kv.compact(CompactionRequest {
        revision,
        physical: true,
    })
    .await
    .unwrap();
    WAIT.until("less memory", async || resident_mib() + 60 < full_mib)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_defragmentation_does_not_grow_a_replica_with_a_large_pool() {
    let cluster = TestCluster::start(1).await;
    let replica = &cluster.processes()[0];
    let status = format!("/proc/{}/status", replica.pid().unwrap());
    let resident_mib = || kib(&std::fs::read_to_string(&status).unwrap(), "RssAnon:") >> 10;
    // The history keeps these values too, between the rows.
    let items = (0..3_000).map(|number| (number.to_string(), vec![1; 20_000], 1));
    cluster.client().unwrap().pool("p").put_all(items).await.unwrap();
    let mut maintenance = MaintenanceClient::new(channel(&replica.client_address()));
    let mut sizes_mib = Vec::new();
    // The first one also returns what the puts have left over.
    for _ in 0..4 {
        maintenance.defragment(DefragmentRequest {}).await.unwrap();
        sizes_mib.push(resident_mib());
    }
    let spread_mib = sizes_mib.iter().max().unwrap() - sizes_mib.iter().min().unwrap();
    assert!(spread_mib < 30, "{sizes_mib:?} MiB, with 57 MiB of items");
}

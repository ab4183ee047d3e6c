//! Checks the page size of a replica's heap (`crates/cli/src/huge_pages.rs`).

use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;

use crate::support::{TestCluster, channel, wait_until};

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
        wait_until(async || kib_in_small_pages(pid) < 48 << 10).await;
    }
}

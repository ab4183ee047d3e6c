//! How `quorate proxy` handles large messages, and clients that do not read.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest};
use tonic::Code;

use super::process::Proxy;
use super::{put, range, receive, watch};
use crate::support::TestCluster;

const MIB: usize = 1 << 20;
/// The number of 1 MiB values, which together exceed the proxy's response buffer.
const VALUES: usize = 80;

fn resident_bytes(proxy: &Proxy) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", proxy.pid().as_raw_pid())).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_watch_costs_little_memory_and_large_messages_pass_or_are_rejected() {
    let cluster = TestCluster::start(1).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let mut kv = KvClient::new(proxy.channel()).max_decoding_message_size(usize::MAX);
    let large = |key: &str, bytes| PutRequest {
        value: vec![7; bytes].into(),
        ..put(key)
    };
    let mut stalled = watch(proxy.channel(), "watched", &[]).await;
    let before = resident_bytes(&proxy);
    for _ in 0..VALUES {
        kv.put(large("watched", MIB)).await.unwrap();
    }
    let growth = resident_bytes(&proxy).saturating_sub(before);
    assert!(growth < VALUES * MIB / 2, "{growth} bytes");
    for version in 1..=3 {
        assert_eq!(
            receive(&mut stalled).await.events[0].kv.as_ref().unwrap().version,
            version
        );
    }

    for number in 0..VALUES {
        kv.put(large(&format!("large/{number}"), MIB)).await.unwrap();
    }
    let all = RangeRequest {
        range_end: "large0".into(),
        ..range("large/")
    };
    assert_eq!(kv.range(all).await.unwrap().into_inner().kvs.len(), VALUES);
    let error = kv.put(large("too large", 11 * MIB)).await.unwrap_err();
    assert_eq!(error.code(), Code::ResourceExhausted, "{error}");
}

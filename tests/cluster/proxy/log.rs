//! The proxy does not depend on the reader of its log.

use std::io::{self, Write};

use quorate_api::etcdserverpb::kv_client::KvClient;
use rustix::fs::{OFlags, fcntl_setfl};
use tokio::process::Command;
use tokio::time::timeout;

use super::process::{channel, free_address, send_http};
use super::put;
use crate::support::{LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_proxy_serves_while_its_log_is_full_or_closed() {
    let cluster = TestCluster::start(1).await;
    for is_open in [true, false] {
        let (reader, mut writer) = io::pipe().unwrap();
        fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
        while writer.write(&[b'\n'; 4096]).is_ok() {}
        fcntl_setfl(&writer, OFlags::empty()).unwrap();
        let _reader = is_open.then_some(reader);
        let (address, probes) = (free_address(), free_address());
        let _proxy = Command::new(QUORATE_BIN)
            .arg("proxy")
            .env("QUORATE_SEEDS", &cluster.seeds()[0])
            .env("QUORATE_PROXY_LISTEN", &address)
            .env("QUORATE_PROXY_HTTP", &probes)
            // A typo causes a warning before anything else starts.
            .env("QUORATE_SEED", "1")
            .stderr(writer)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let serves = async {
            WAIT.until("readiness", async || {
                send_http(&probes, "GET /readyz", "").await.contains(" 200 ")
            })
            .await;
            KvClient::new(channel(&address)).put(put("key")).await.unwrap();
        };
        timeout(LONG_TIMEOUT, serves).await.unwrap();
    }
}

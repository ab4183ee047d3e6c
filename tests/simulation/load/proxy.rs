//! Runs the etcd clients through `quorate proxy`, beside a writer that must notice no fault.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_host::{channel_endpoint, connect_lazy};
use quorate_proxy::{Proxy, Settings};
use tokio::time::sleep;
use tonic::Request;

use super::{CALL_TIMEOUT, ClientContext, etcd, now};
use crate::phases;

const ADDRESS: &str = "127.0.0.1:3000";
/// As long as the proxy retries.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
const WRITE_PAUSE: Duration = Duration::from_millis(20);

pub(crate) async fn run(mut context: ClientContext) -> turmoil::Result {
    let settings = Settings {
        listen: ADDRESS.to_owned(),
        http: None,
        seeds: std::mem::replace(&mut context.seeds, vec![ADDRESS.to_owned()]),
        tls: None,
        has_child_process: false,
        fence_ttl: None,
        keep_suspended: false,
        standby_for: Vec::new(),
    };
    let _proxy = Proxy::start_on(Arc::clone(&context.network), settings).await?;
    match tokio::join!(etcd::run(&context), count(&context)) {
        ((), Ok(writes)) => context.trace(&format!("{writes} writes through the proxy were applied once")),
        ((), Err(error)) => context.violation(format!("a write through the proxy failed: {error}")),
    }
    Ok(())
}

/// Writes one key repeatedly, so that its version reveals a lost or duplicated write.
async fn count(context: &ClientContext) -> Result<i64, Box<dyn Error>> {
    let endpoint = channel_endpoint(ADDRESS, CALL_TIMEOUT)?;
    let mut kv = KvClient::new(connect_lazy(&endpoint, Arc::clone(&context.network)));
    let mut writes = 0;
    while now() < phases::load_end() {
        let mut put = Request::new(PutRequest {
            key: "counter".into(),
            prev_kv: true,
            ..PutRequest::default()
        });
        put.set_timeout(WRITE_TIMEOUT);
        let version = kv.put(put).await?.into_inner().prev_kv.map_or(0, |kv| kv.version);
        if version != writes {
            return Err(format!("the key has version {version} after {writes} writes").into());
        }
        writes += 1;
        sleep(WRITE_PAUSE).await;
    }
    Ok(writes)
}

//! Stops a new replica that finds etcd at a peer's address. etcd's members would go on accepting writes, which a
//! switch host by host then loses.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_host::Network;
use quorate_replica::Replica;
use quorate_store::{OpenError, Store};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use crate::etcd_directory::rejection;

/// Its presence keeps the replica from starting, also once etcd has gone.
const MARKER: &str = "STALE_IMPORT";
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const HEADER_BYTES_MAX: u64 = 4096;

pub(crate) struct EtcdPeerCheck {
    pub(crate) directory: PathBuf,
    pub(crate) peers: Vec<String>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) store: Arc<dyn Store>,
}

impl EtcdPeerCheck {
    /// Runs beside the formation, so that a host that is down delays no start.
    pub(crate) async fn run(self, replica: Replica) {
        let mut searches: FuturesUnordered<_> = self.peers.iter().map(|peer| self.find_etcd(peer)).collect();
        while let Some(found) = searches.next().await {
            if let Some(peer) = found {
                return replica.refuse_formation(self.refusal(peer));
            }
        }
    }

    async fn find_etcd<'a>(&self, peer: &'a str) -> Option<&'a str> {
        while self.is_new() {
            if let Ok(Ok(true)) = timeout(PROBE_TIMEOUT, is_etcd(&*self.network, peer)).await {
                // Once the cluster may have writes of its own, another import would lose those.
                return self.is_new().then_some(peer);
            }
            sleep(PROBE_INTERVAL).await;
        }
        None
    }

    fn is_new(&self) -> bool {
        self.store.log_state().is_new()
    }

    fn refusal(&self, peer: &str) -> String {
        let finding =
            format!("etcd runs at the peer address {peer}, and cannot share a cluster with Quorate");
        if self.store.snapshot().is_none() {
            return format!("{finding}; switch all members at once, as docs/etcd/migration.md describes");
        }
        let marked = fs::write(self.directory.join(MARKER), format!("{finding}\n"))
            .and_then(|()| File::open(&self.directory)?.sync_all());
        if let Err(error) = marked {
            tracing::error!(%error, "cannot mark the import as stale; do not start this replica on it again");
        }
        format!("{finding}; {}", advice(&self.directory))
    }
}

pub(crate) fn reject_if_import_is_stale(directory: &Path) -> Result<(), OpenError> {
    if !directory.join(MARKER).exists() {
        return Ok(());
    }
    let why = format!(
        "etcd still ran at a peer's address after the import; {}",
        advice(directory)
    );
    Err(rejection(directory, why))
}

fn advice(directory: &Path) -> String {
    format!(
        "the imported data may lack etcd's later writes; if no replica of Quorate has been ready yet, go back to etcd \
         and switch all members at once, as docs/etcd/migration.md describes; if Quorate already serves your clients, \
         stop that etcd and delete {}",
        directory.join(MARKER).display()
    )
}

/// Asks for `/members`, because Quorate's client port responds to `/version` as etcd does.
async fn is_etcd(network: &dyn Network, address: &str) -> io::Result<bool> {
    let mut stream = network.dial(address).await?;
    let request = format!("GET /members HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut lines = BufReader::new(stream.take(HEADER_BYTES_MAX)).lines();
    while let Some(line) = lines.next_line().await? {
        if line.to_ascii_lowercase().starts_with("x-etcd-cluster-id:") {
            return Ok(true);
        }
    }
    Ok(false)
}

//! Stops a new replica that finds etcd at a peer's address. etcd's members would go on accepting writes, which a
//! switch host by host then loses. The same probe tells a new replica that its peers require TLS.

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
use quorate_tls::SecretMismatch;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use crate::etcd_directory::rejection;

/// Its presence keeps the replica from starting, also once etcd has gone.
const MARKER: &str = "STALE_IMPORT";
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const HEADER_BYTES_MAX: u64 = 4096;
/// The start of a TLS alert.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

enum Responder {
    Etcd,
    /// It has rejected a probe without TLS.
    TlsPort,
    Other,
}

pub(crate) struct EtcdPeerCheck {
    pub(crate) directory: PathBuf,
    pub(crate) peers: Vec<String>,
    pub(crate) network: Arc<dyn Network>,
    /// Set if `network` uses the secret, which etcd cannot have.
    pub(crate) network_without_secret: Option<Arc<dyn Network>>,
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
        let mut has_warned = false;
        while self.is_new() {
            match timeout(PROBE_TIMEOUT, self.probe(peer)).await {
                // Once the cluster may have writes of its own, another import would lose those.
                Ok(Ok(Responder::Etcd)) => return self.is_new().then_some(peer),
                Ok(Ok(Responder::TlsPort)) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(
                        peer,
                        "a listed replica uses a secret or TLS, and this replica uses neither; give every replica \
                         the same secret, open_peer_port and TLS settings"
                    );
                }
                _ => {}
            }
            sleep(PROBE_INTERVAL).await;
        }
        None
    }

    async fn probe(&self, peer: &str) -> io::Result<Responder> {
        let error = match identify(&*self.network, peer).await {
            Err(error) => error,
            identified => return identified,
        };
        // A replica that has a secret would report a probe without TLS as a peer that lacks one.
        match (SecretMismatch::of(&error), &self.network_without_secret) {
            (Some(SecretMismatch::NoSecret | SecretMismatch::Closed), Some(plain)) => {
                identify(&**plain, peer).await
            }
            _ => Err(error),
        }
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
async fn identify(network: &dyn Network, address: &str) -> io::Result<Responder> {
    let mut stream = network.dial(address).await?;
    let request = format!("GET /members HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = BufReader::new(stream.take(HEADER_BYTES_MAX));
    if response.fill_buf().await?.starts_with(&TLS_ALERT) {
        return Ok(Responder::TlsPort);
    }
    let mut lines = response.lines();
    while let Some(line) = lines.next_line().await? {
        if line.to_ascii_lowercase().starts_with("x-etcd-cluster-id:") {
            return Ok(Responder::Etcd);
        }
    }
    Ok(Responder::Other)
}

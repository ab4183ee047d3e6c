//! Quorate revokes a lease early (as an orphan) if its keepalive connection stays closed for a grace period.
//! This policy must spare live clients whose connections are reset. That is tested with etcd's Go client and
//! with the `etcd-client` crate.
//!
//! Each holder keeps one lease alive through its own proxy, which has its own source IP address. The proxies
//! reset their connections in turn, a hundred times in all, and no lease may be lost. Then one holder is
//! killed, and its lease must be revoked early, which proves that the policy was active. etcd has no such
//! policy to compare with.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseTimeToLiveRequest};
use quorate_local::Cluster;
use quorate_testkit::etcd_client;
use quorate_testkit::proxy::Proxy;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::servers::{LONG_TIMEOUT, cluster_config, start_quorate};

const HOLDERS: u8 = 10;
const ROUNDS: usize = 10;
/// Long enough for a client to reconnect and renew its lease (etcd's clients do so after a third of the TTL),
/// and for the server to associate the lease with the new connection.
const ROUND_DURATION: Duration = Duration::from_secs(5);
/// Holders request this TTL, and `--lease-ttl-max-s` caps it at `TTL_S`.
const REQUESTED_TTL_S: i64 = 60;
const TTL_S: u64 = 10;

#[derive(Debug, Clone, Copy)]
pub(crate) enum ClientLibrary {
    /// etcd's Go client, through etcdctl.
    Go,
    /// The `etcd-client` crate.
    Rust,
}

/// A client that keeps a lease alive until it is dropped.
pub(crate) enum LeaseHolder {
    Process(Child),
    Task(JoinHandle<String>),
}

impl ClientLibrary {
    pub(crate) fn start_holder(
        self,
        etcd_dir: &Path,
        endpoint: &str,
        lease: i64,
    ) -> Result<LeaseHolder, String> {
        match self {
            Self::Go => {
                let process = Command::new("setpriv")
                    .args(["--pdeathsig", "KILL", "--"])
                    .arg(etcd_dir.join("etcdctl"))
                    .args([
                        "--endpoints",
                        endpoint,
                        "lease",
                        "keep-alive",
                        &format!("{lease:x}"),
                    ])
                    .env_clear()
                    .env("PATH", std::env::var_os("PATH").unwrap_or_default())
                    .env("GOMAXPROCS", "1")
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .spawn();
                process
                    .map(LeaseHolder::Process)
                    .map_err(|error| format!("cannot start etcdctl: {error}"))
            }
            Self::Rust => {
                let endpoint = endpoint.to_owned();
                let keeping = async move { etcd_client::keep_lease_alive(&endpoint, lease).await };
                Ok(LeaseHolder::Task(tokio::spawn(keeping)))
            }
        }
    }
}

impl LeaseHolder {
    pub(crate) fn is_running(&mut self) -> bool {
        match self {
            Self::Process(process) => matches!(process.try_wait(), Ok(None)),
            Self::Task(task) => !task.is_finished(),
        }
    }
}

impl Drop for LeaseHolder {
    fn drop(&mut self) {
        match self {
            Self::Process(process) => {
                // The process may have exited already, so errors are ignored.
                let _ = process.kill();
                let _ = process.wait();
            }
            Self::Task(task) => task.abort(),
        }
    }
}

pub(crate) fn lease_client(address: &str) -> LeaseClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    LeaseClient::new(endpoint.connect_lazy())
}

/// Returns a lease's remaining TTL in seconds, or -1 if it does not exist.
pub(crate) async fn remaining_ttl(address: &str, id: i64) -> Result<i64, String> {
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let response = lease_client(address).lease_time_to_live(request).await;
    Ok(response.map_err(|status| status.to_string())?.into_inner().ttl)
}

/// Tests both libraries at once, because each test waits for a minute.
pub(crate) async fn run(etcd_dir: &Path) -> Result<(), String> {
    let test = async |library| {
        let result = reset_holders(library, etcd_dir).await;
        result.map_err(|error| format!("{library:?}: {error}"))
    };
    tokio::try_join!(test(ClientLibrary::Go), test(ClientLibrary::Rust)).map(drop)
}

async fn reset_holders(library: ClientLibrary, etcd_dir: &Path) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let config = cluster_config(directory.path())
        .argument("--lease-orphan-grace=1s")
        .argument(format!("--lease-ttl-max-s={TTL_S}"));
    let cluster = start_quorate(config).await?;
    let seeds = cluster.seeds();
    let mut holders = Vec::new();
    for number in 0..HOLDERS {
        let seed = &seeds[usize::from(number) % seeds.len()];
        let target: SocketAddr = seed.parse().map_err(|error| format!("{seed}: {error}"))?;
        let host = Ipv4Addr::new(127, 0, 1, 1 + number);
        let proxy = Proxy::start_from(host, target).await.unwrap();
        let lease = 100 + i64::from(number);
        let request = LeaseGrantRequest {
            id: lease,
            ttl: REQUESTED_TTL_S,
        };
        let granted = lease_client(seed).lease_grant(request).await;
        let granted = granted.map_err(|status| status.to_string())?.into_inner().ttl;
        if u64::try_from(granted) != Ok(TTL_S) {
            return Err(format!("granted a TTL of {granted} s instead of the cap"));
        }
        let holder = library.start_holder(etcd_dir, proxy.address(), lease)?;
        holders.push((lease, proxy, holder));
    }
    sleep(ROUND_DURATION).await;
    for round in 0..ROUNDS {
        for (lease, proxy, holder) in &mut holders {
            proxy.reset();
            sleep(ROUND_DURATION / u32::from(HOLDERS)).await;
            if !holder.is_running() {
                return Err(format!("round {round}: the holder of lease {lease} exited"));
            }
        }
    }
    // Wait longer than the grace period, so that any wrongly orphaned lease has been revoked.
    sleep(ROUND_DURATION).await;
    for (lease, _, holder) in &mut holders {
        if remaining_ttl(&seeds[0], *lease).await? < 0 || !holder.is_running() {
            return Err(format!("lease {lease} is lost, although its holder is running"));
        }
    }
    let (lease, _proxy, holder) = holders.remove(0);
    drop(holder);
    let begun = Instant::now();
    let gone = async {
        while remaining_ttl(&seeds[0], lease).await? >= 0 {
            sleep(Duration::from_millis(20)).await;
        }
        Ok::<_, String>(())
    };
    timeout(LONG_TIMEOUT, gone)
        .await
        .map_err(|_| "a lease outlives its holder".to_owned())??;
    println!(
        "{library:?}: {} resets; the lease of a killed holder ended after {:?}",
        ROUNDS * usize::from(HOLDERS),
        begun.elapsed()
    );
    match revoked_orphans(&cluster).await? {
        1 => Ok(()),
        other => Err(format!("{other} leases were revoked as orphans instead of one")),
    }
}

/// Returns the number of leases revoked as orphans, summed over all replicas.
async fn revoked_orphans(cluster: &Cluster) -> Result<u64, String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut revoked = 0;
    for process in cluster.processes() {
        let reading = async {
            let mut stream = tokio::net::TcpStream::connect(process.http_address()).await?;
            let request = b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
            stream.write_all(request).await?;
            let mut text = String::new();
            stream.read_to_string(&mut text).await?;
            Ok::<_, std::io::Error>(text)
        };
        let text = reading.await.map_err(|error| error.to_string())?;
        let name = "quorate_lease_orphans_total{outcome=\"revoked\"} ";
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        let count: u64 = line
            .and_then(|count| count.trim().parse().ok())
            .ok_or_else(|| format!("no {name}in {text}"))?;
        revoked += count;
    }
    Ok(revoked)
}

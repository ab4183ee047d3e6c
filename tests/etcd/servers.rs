//! The systems under comparison: an etcd node and three Quorate replicas, or two etcd nodes to test a script.
//!
//! Both start empty, are serving when [`Servers::start`] returns, and stop when the [`Servers`] is dropped.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_local::{Cluster, ClusterConfig, free_ports};
use quorate_wait::Wait;
use tempfile::TempDir;
use tonic::Code;

use crate::grpc::GrpcClient;
use crate::message;
use crate::proxy::Proxy;

/// A timeout that expires only if a test hangs.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(crate) const WAIT: Wait = Wait::new(LONG_TIMEOUT, POLL_INTERVAL);
/// Another process may take etcd's ports after they were chosen, so starting it is retried.
const START_ATTEMPTS: usize = 3;

/// If this variable is `1`, a second etcd replaces Quorate. A script that fails then is faulty.
const ETCD_TWICE_VAR: &str = "QUORATE_ETCD_TWICE";

pub(crate) fn compares_etcd_with_itself() -> bool {
    std::env::var_os(ETCD_TWICE_VAR).is_some_and(|value| value == "1")
}

/// How clients reach Quorate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Direct,
    Proxy,
}

pub(crate) struct Servers {
    proxy: Option<Proxy>,
    etcd: Etcd,
    other: ComparedSystem,
    _directory: TempDir,
}

enum ComparedSystem {
    Quorate(Cluster),
    Etcd(Etcd),
}

impl Servers {
    pub(crate) async fn start(etcd_dir: &Path) -> Result<Self, String> {
        let directory = tempfile::Builder::new().prefix("quorate-etcd-").tempdir();
        let directory = directory.map_err(|error| format!("no directory: {error}"))?;
        let etcd = Etcd::start(etcd_dir, directory.path().join("etcd"));
        let other = async {
            if compares_etcd_with_itself() {
                let etcd = Etcd::start(etcd_dir, directory.path().join("other"));
                return Ok(ComparedSystem::Etcd(etcd.await?));
            }
            Ok::<_, String>(ComparedSystem::Quorate(
                start_quorate(cluster_config(&directory.path().join("quorate"))).await?,
            ))
        };
        let (etcd, other) = tokio::join!(etcd, other);
        Ok(Self {
            proxy: None,
            etcd: etcd?,
            other: other?,
            _directory: directory,
        })
    }

    pub(crate) async fn add_proxy(&mut self) {
        if let ComparedSystem::Quorate(cluster) = &self.other {
            self.proxy = Some(Proxy::start(&cluster.seeds()).await);
        }
    }

    pub(crate) fn etcd_endpoints(&self) -> Vec<String> {
        vec![self.etcd.address.clone()]
    }

    pub(crate) fn quorate_endpoints(&self) -> Vec<String> {
        match &self.other {
            ComparedSystem::Quorate(cluster) => match &self.proxy {
                Some(proxy) => vec![proxy.address.clone()],
                None => cluster.seeds(),
            },
            ComparedSystem::Etcd(etcd) => vec![etcd.address.clone()],
        }
    }
}

pub(crate) fn cluster_config(directory: &Path) -> ClusterConfig {
    ClusterConfig::new(env!("CARGO_BIN_EXE_quorate-under-test"), directory)
}

/// Starts a cluster, and waits until every replica serves the etcd API.
pub(crate) async fn start_quorate(config: ClusterConfig) -> Result<Cluster, String> {
    let cluster = Cluster::start(config).await.map_err(|error| error.to_string())?;
    cluster
        .ready(LONG_TIMEOUT)
        .await
        .map_err(|error| error.to_string())?;
    for seed in cluster.seeds() {
        // The etcd API becomes ready shortly after the cluster does.
        wait_until_serving(&seed, || true).await?;
    }
    Ok(cluster)
}

struct Etcd {
    process: Child,
    address: String,
}

impl Etcd {
    async fn start(etcd_dir: &Path, directory: PathBuf) -> Result<Self, String> {
        let mut why = String::new();
        for attempt in 0..START_ATTEMPTS {
            let mut etcd = Self::spawn(etcd_dir, &directory.join(attempt.to_string()))?;
            let (process, address) = (&mut etcd.process, &etcd.address);
            match wait_until_serving(address, || matches!(process.try_wait(), Ok(None))).await {
                Ok(()) => return Ok(etcd),
                Err(error) => why = error,
            }
        }
        Err(format!("etcd: {why}"))
    }

    fn spawn(etcd_dir: &Path, directory: &Path) -> Result<Self, String> {
        let failed = |error: std::io::Error| format!("cannot start etcd: {error}");
        let ports = free_ports(2).map_err(|error| error.to_string())?;
        let (address, peers) = (
            format!("127.0.0.1:{}", ports[0]),
            format!("http://127.0.0.1:{}", ports[1]),
        );
        let url = format!("http://{address}");
        let program: PathBuf = etcd_dir.join("etcd");
        std::fs::create_dir_all(directory).map_err(failed)?;
        let log = File::create(directory.join("log")).map_err(failed)?;
        // `setpriv --pdeathsig` kills etcd when this thread ends, even if the test crashes.
        let process = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(program)
            .args(["--name", "one", "--log-level", "error"])
            .arg("--data-dir")
            .arg(directory.join("data"))
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args([
                "--listen-peer-urls",
                &peers,
                "--initial-advertise-peer-urls",
                &peers,
            ])
            .args(["--initial-cluster", &format!("one={peers}")])
            // Durability is not under test.
            .arg("--unsafe-no-fsync")
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::from(log))
            .spawn()
            .map_err(failed)?;
        Ok(Self { process, address })
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // The process may have exited already, so errors are ignored.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Waits until the server handles lease calls, which are the last to become available, or until it dies.
/// Revoking a missing lease changes no key or revision.
async fn wait_until_serving(address: &str, mut is_alive: impl FnMut() -> bool) -> Result<(), String> {
    let method = message::method("LeaseRevoke").unwrap();
    let client = GrpcClient::new(address);
    let outcome = async || {
        let request = message::parse(method.input(), "ID: 404").unwrap();
        match client.call(&method, request, None).await {
            Err(status) if status.code() == Code::NotFound => Some(Ok(())),
            _ if !is_alive() => Some(Err(format!("the server at {address} exited"))),
            _ => None,
        }
    };
    let outcome = WAIT.try_until(outcome).await;
    outcome.unwrap_or_else(|| Err(format!("timed out waiting for {address}")))
}

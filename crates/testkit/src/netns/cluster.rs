//! A cluster whose replicas each run in their own network namespace, on the default ports.
//!
//! Dropping the [`NetnsCluster`] kills its processes and then removes the network.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_client::{Client, Leader, v1};
use quorate_types::NodeId;
use tempfile::TempDir;
use tokio::time::{self, sleep};
use tonic::Request;
use tonic::transport::Endpoint;

use super::formed::{FormedCluster, formed_cluster};
use super::network::Network;
use super::rule::Location;
use crate::error::KitError;
use crate::process::{Process, ProcessState};

/// Port for clients.
pub const CLIENT_PORT: u16 = 2379;
/// Port of the peer protocol.
pub const PEER_PORT: u16 = 2380;
/// Port of the connections by which replicas detect a peer's crash.
pub const LIVENESS_PORT: u16 = 2382;

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The replicas use a secret with each other, as those of a real cluster do. A test's clients need no login.
const ENVIRONMENT: [&str; 2] = [
    "QUORATE_SECRET=for-the-namespaces-of-a-test-cluster",
    "QUORATE_OPEN_CLIENT_PORT=true",
];
/// A shell script that mounts its first argument as `/etc/hosts` and runs the remaining arguments.
const HOSTS_SCRIPT: &str = "mount --bind \"$0\" /etc/hosts && exec env \"$@\"";

/// The configuration of a [`NetnsCluster`].
#[derive(Debug, Clone)]
pub struct NetnsConfig {
    program: PathBuf,
    replicas: usize,
    arguments: Vec<OsString>,
    data: Vec<Option<PathBuf>>,
    wrappers: Vec<Vec<OsString>>,
    domain: Option<String>,
}

impl NetnsConfig {
    /// Configures three replicas. `program` is the path of the `quorate` binary.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            replicas: 3,
            arguments: Vec::new(),
            data: Vec::new(),
            wrappers: Vec::new(),
            domain: None,
        }
    }

    /// Sets the number of replicas.
    #[must_use]
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = replicas;
        self
    }

    /// Runs the replicas like the pods of a StatefulSet: named `quorate-0` and so on under `domain`, and
    /// configured by the same environment variables as in deploy/. The names resolve through a hosts file
    /// that only these processes see; see [`NetnsCluster::move_to`].
    #[must_use]
    pub fn stateful_set(mut self, domain: &str) -> Self {
        self.domain = Some(domain.to_owned());
        self
    }

    /// Adds an argument to every replica's `serve` command.
    #[must_use]
    pub fn argument(mut self, argument: impl Into<OsString>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Stores one replica's data at `path` instead of in the cluster's directory.
    #[must_use]
    pub fn data_dir(mut self, replica: usize, path: impl Into<PathBuf>) -> Self {
        self.data.resize(self.data.len().max(replica + 1), None);
        self.data[replica] = Some(path.into());
        self
    }

    /// Starts one replica through a wrapper command, which must `exec` its remaining arguments as `env` does.
    #[must_use]
    pub fn wrapper_command(mut self, replica: usize, command: Vec<OsString>) -> Self {
        self.wrappers
            .resize(self.wrappers.len().max(replica + 1), Vec::new());
        self.wrappers[replica] = command;
        self
    }
}

/// The replicas' processes, network and files.
#[derive(Debug)]
pub struct NetnsCluster {
    // Fields drop in this order, so the processes end before their network and files are removed.
    processes: Vec<Process>,
    network: Network,
    directory: TempDir,
    addresses: Mutex<Vec<Ipv4Addr>>,
    domain: Option<String>,
}

impl NetnsCluster {
    /// Creates a cluster without starting it.
    pub fn new(config: NetnsConfig) -> Result<Self, KitError> {
        let network = Network::new(config.replicas)?;
        let directory =
            TempDir::with_prefix("quorate-group-").map_err(|cause| KitError::file("/tmp", cause))?;
        let names: Vec<String> = (0..config.replicas)
            .map(|host| match &config.domain {
                Some(_) => format!("quorate-{host}"),
                None => default_name(host),
            })
            .collect();
        let hosts = names.iter().enumerate();
        let replica_list: Vec<String> = hosts
            .map(|(host, name)| format!("{name}={}", Location::Host(host).address()))
            .collect();
        let mut processes = Vec::new();
        for (host, name) in names.iter().enumerate() {
            let home = directory.path().join(name);
            std::fs::create_dir(&home).map_err(|cause| KitError::file(&home, cause))?;
            let data = config
                .data
                .get(host)
                .cloned()
                .flatten()
                .unwrap_or_else(|| home.join("data"));
            let mut net = OsString::from("--net=");
            net.push(network.path(Location::Host(host)));
            let mut arguments: Vec<OsString> = vec![net, "--".into(), "env".into()];
            arguments.extend(ENVIRONMENT.map(OsString::from));
            arguments.extend(config.wrappers.get(host).cloned().unwrap_or_default());
            let parent = std::process::id().to_string();
            match &config.domain {
                None => {
                    let replica_list = replica_list.join(",");
                    let serve = ["serve", "--name", name, "--replicas", &replica_list, "--data-dir"];
                    arguments.push(config.program.clone().into());
                    arguments.extend(serve.map(OsString::from));
                    arguments.push(data.into());
                }
                Some(domain) => {
                    let hosts = directory.path().join("hosts");
                    arguments.extend(["unshare", "--mount", "sh", "-c", HOSTS_SCRIPT].map(OsString::from));
                    arguments.push(hosts.into());
                    arguments.push(format!("QUORATE_NAME={name}").into());
                    arguments.push(format!("QUORATE_PEERS_DNS={domain}").into());
                    arguments.push(format!("QUORATE_GROUP_SIZE={}", config.replicas).into());
                    arguments.push(format!("QUORATE_DATA_DIR={}", data.display()).into());
                    arguments.extend([config.program.clone().into(), "serve".into()]);
                }
            }
            arguments.extend(["--stop-with-parent", &parent].map(OsString::from));
            arguments.extend(config.arguments.iter().cloned());
            // `nsenter` and `env` exec the program, so the child's process id is the replica's.
            processes.push(Process::new(name, "nsenter".into(), arguments, home.join("log")));
        }
        let addresses = (0..config.replicas).map(|host| Location::Host(host).address());
        let cluster = Self {
            processes,
            network,
            directory,
            addresses: Mutex::new(addresses.collect()),
            domain: config.domain,
        };
        cluster.write_hosts()?;
        Ok(cluster)
    }

    /// Starts all replicas.
    pub fn start(&self) -> Result<(), KitError> {
        self.processes.iter().try_for_each(Process::start)
    }

    /// Changes a host's address and its line in the hosts file, as when a pod is rescheduled. Kill the
    /// replica first, or its connections will hang.
    pub fn move_to(&self, host: usize, address: Ipv4Addr) -> Result<(), KitError> {
        let old = std::mem::replace(&mut self.addresses()[host], address);
        self.network.readdress(Location::Host(host), old, address)?;
        self.write_hosts()
    }

    fn addresses(&self) -> MutexGuard<'_, Vec<Ipv4Addr>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the hosts file in place, because it is bind-mounted into the replicas.
    fn write_hosts(&self) -> Result<(), KitError> {
        let Some(domain) = &self.domain else {
            return Ok(());
        };
        let mut text = "127.0.0.1 localhost\n".to_owned();
        for (process, address) in self.processes.iter().zip(self.addresses().iter()) {
            text.push_str(&format!("{address} {}.{domain}\n", process.name()));
        }
        let path = self.directory.path().join("hosts");
        std::fs::write(&path, text).map_err(|cause| KitError::file(&path, cause))
    }

    /// The network.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The replicas' processes, in the order of their node ids.
    #[must_use]
    pub fn processes(&self) -> &[Process] {
        &self.processes
    }

    /// The directory with the logs and data.
    #[must_use]
    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// Keeps the logs and data for inspection after the cluster is dropped.
    pub fn keep_files(&mut self) {
        self.directory.disable_cleanup(true);
    }

    /// The node id of a host's replica.
    #[must_use]
    pub fn node(&self, host: usize) -> NodeId {
        NodeId(host as u64 + 1)
    }

    /// The host of a node.
    #[must_use]
    pub fn host(&self, node: NodeId) -> usize {
        usize::try_from(node.0).map_or(usize::MAX, |node| node.wrapping_sub(1))
    }

    /// Returns all hosts except `hosts`.
    #[must_use]
    pub fn hosts_except(&self, hosts: &[usize]) -> Vec<usize> {
        (0..self.processes.len())
            .filter(|host| !hosts.contains(host))
            .collect()
    }

    /// The client addresses of all replicas.
    #[must_use]
    pub fn seeds(&self) -> Vec<String> {
        (0..self.processes.len()).map(|host| self.seed(host)).collect()
    }

    /// The client address of one replica.
    #[must_use]
    pub fn seed(&self, host: usize) -> String {
        format!("{}:{CLIENT_PORT}", self.addresses()[host])
    }

    /// Requests the status directly from one replica.
    pub async fn status(&self, host: usize, timeout: Duration) -> Result<v1::StatusResponse, KitError> {
        let client = Client::builder([self.seed(host)]).deadline(timeout).connect()?;
        let status = client.cluster().status(self.node(host)).await;
        client.close().await;
        Ok(status?)
    }

    /// Returns the status of the replica on `host`, or `None` if it does not respond.
    pub async fn try_status(&self, host: usize) -> Option<v1::StatusResponse> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.seed(host))).ok()?;
        let mut client =
            v1::cluster_client::ClusterClient::new(endpoint.connect_timeout(STATUS_TIMEOUT).connect_lazy());
        let mut request = Request::new(v1::StatusRequest {});
        request.set_timeout(STATUS_TIMEOUT);
        let response = time::timeout(STATUS_TIMEOUT, client.status(request)).await;
        Some(response.ok()?.ok()?.into_inner())
    }

    /// Waits until all replicas are voters of one cluster and know the same leader.
    pub async fn wait_until_formed(&self, timeout: Duration) -> Result<FormedCluster, KitError> {
        let mut last = Vec::new();
        let polling = async {
            loop {
                last.clear();
                for host in self.hosts_except(&[]) {
                    last.push(self.try_status(host).await.and_then(|status| status.topology));
                }
                if let Some(formed) = formed_cluster(&last) {
                    return formed;
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        let waited = time::timeout(timeout, polling).await;
        waited.map_err(|_| {
            let what = "all replicas are voters of one cluster with one leader";
            KitError::timed_out(what, timeout, format!("{last:?}"))
        })
    }

    /// Waits until a leader responds and every running replica in `hosts` reports it as the leader.
    pub async fn ready(&self, hosts: &[usize], timeout: Duration) -> Result<Leader, KitError> {
        let seeds: Vec<String> = hosts.iter().map(|host| self.seed(*host)).collect();
        let client = Client::builder(seeds).deadline(timeout).connect()?;
        let probe = client.with_deadline(Duration::from_secs(1));
        let mut last = String::new();
        let agreed = async {
            loop {
                last.clear();
                let mut leaders = Vec::new();
                for host in hosts
                    .iter()
                    .filter(|host| self.processes[**host].state() == ProcessState::Running)
                {
                    match probe.cluster().status(self.node(*host)).await {
                        Ok(status) => {
                            let leader = status.topology.and_then(|topology| topology.leader);
                            last += &format!("{} reports {leader:?}; ", status.name);
                            leaders.push(leader);
                        }
                        Err(error) => {
                            last += &format!("{}: {error}; ", default_name(*host));
                            leaders.push(None);
                        }
                    }
                }
                if let Some(Some(first)) = leaders.first()
                    && leaders.iter().all(|leader| leader.as_ref() == Some(first))
                    && let Ok(leader) = probe.ready().await
                    && leader.node == NodeId(first.node_id)
                {
                    return leader;
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        let agreed = time::timeout(timeout, agreed).await;
        client.close().await;
        agreed.map_err(|_| KitError::timed_out("all replicas know a leader that responds", timeout, last))
    }
}

fn default_name(host: usize) -> String {
    char::from(b'a' + u8::try_from(host % 26).unwrap_or(0)).to_string()
}

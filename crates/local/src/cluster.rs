//! Starts and stops the replicas of a local cluster.

use std::path::Path;
use std::time::Duration;

use quorate_client::{Builder, Client, Error, Leader};
use quorate_types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use crate::config::ClusterConfig;
use crate::error::LocalError;
use crate::ports;
use crate::process::{Ports, Process, ProcessState};

/// The replicas' names. Their alphabetical order matches the order of node ids.
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A status request that takes longer is retried.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A running cluster. Dropping it kills the replicas that are still running, and keeps the directory.
#[derive(Debug)]
pub struct Cluster {
    processes: Vec<Process>,
    config: ClusterConfig,
}

impl Cluster {
    /// Starts the replicas. Use [`Self::ready`] to wait until they serve requests.
    ///
    /// The ports are saved in a file in the cluster's directory, and reused when a cluster starts there
    /// again. A replica that came back with other ports could not rejoin its cluster.
    /// After an error, the replicas that were already started are killed.
    ///
    /// # Panics
    /// When `config` has more than five replicas, or outside a tokio runtime.
    #[allow(
        clippy::unused_async,
        reason = "`async` shows callers that this needs a tokio runtime"
    )]
    pub async fn start(config: ClusterConfig) -> Result<Self, LocalError> {
        let cluster = Self::stopped(config)?;
        cluster.processes.iter().try_for_each(Process::start)?;
        Ok(cluster)
    }

    /// Like [`Self::start`], but the caller starts each process.
    pub fn stopped(config: ClusterConfig) -> Result<Self, LocalError> {
        assert!(
            config.replicas <= NAMES.len(),
            "a local cluster has at most {} replicas",
            NAMES.len()
        );
        let ports = cluster_ports(&config.directory, config.replicas)?;
        let list: Vec<String> = NAMES
            .iter()
            .zip(&ports)
            .map(|(name, ports)| replica_spec(name, ports))
            .collect();
        let list = list.join(",");
        let numbered = (1..).zip(NAMES.iter().zip(ports));
        let processes = numbered
            .map(|(number, (name, ports))| replica_process(&config, name, NodeId(number), ports, &list))
            .collect();
        Ok(Self { processes, config })
    }

    /// Starts one more replica, which joins. Its [`Process::node`] is 0, because the cluster assigns its id.
    ///
    /// # Panics
    /// When there are already five replicas, or outside a tokio runtime.
    pub fn add(&mut self) -> Result<&Process, LocalError> {
        let name = NAMES
            .get(self.processes.len())
            .expect("a local cluster has at most five replicas");
        let directory = self.config.directory.join(name);
        let ports = cluster_ports(&directory, 1)?[0];
        let others = self
            .processes
            .iter()
            .map(|process| (process.name(), &process.ports));
        let list: Vec<String> = others
            .chain([(*name, &ports)])
            .map(|(name, ports)| replica_spec(name, ports))
            .collect();
        let config = self.config.clone().argument("--join");
        let process = replica_process(&config, name, NodeId(0), ports, &list.join(","));
        process.start()?;
        self.processes.push(process);
        Ok(&self.processes[self.processes.len() - 1])
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.config.directory
    }

    /// All replicas, in the order of their names.
    #[must_use]
    pub fn processes(&self) -> &[Process] {
        &self.processes
    }

    /// The initial member with this node id.
    #[must_use]
    pub fn process_by_node(&self, node: NodeId) -> Option<&Process> {
        self.processes.iter().find(|process| process.node == node)
    }

    /// The replica that clients reach at this address, whatever its node id.
    #[must_use]
    pub fn process_by_address(&self, client_address: &str) -> Option<&Process> {
        let mut processes = self.processes.iter();
        processes.find(|process| process.client_address() == client_address)
    }

    /// The client addresses of all replicas.
    #[must_use]
    pub fn seeds(&self) -> Vec<String> {
        self.processes.iter().map(Process::client_address).collect()
    }

    /// A client of the cluster with default settings.
    pub fn client(&self) -> Result<Client, LocalError> {
        Ok(self.client_builder().connect()?)
    }

    /// A builder with the cluster's seeds, and its login if it is closed.
    pub fn client_builder(&self) -> Builder {
        let builder = Client::builder(self.seeds());
        match self.config.login.clone() {
            Some(login) => builder.credentials(login),
            None => builder,
        }
    }

    /// Waits until a leader responds and every running replica knows that leader.
    /// Fails as soon as a replica exits, or after `max_wait`.
    pub async fn ready(&self, max_wait: Duration) -> Result<Leader, LocalError> {
        let client = self.client_builder().deadline(max_wait).connect()?;
        let ready = self.wait_ready(&client, max_wait).await;
        client.close().await;
        ready
    }

    async fn wait_ready(&self, client: &Client, max_wait: Duration) -> Result<Leader, LocalError> {
        let began = Instant::now();
        let were_running: Vec<&Process> = self
            .processes
            .iter()
            .filter(|process| is_running(process))
            .collect();
        let status_client = client.with_deadline(STATUS_TIMEOUT);
        loop {
            let leader = client.leader().borrow().clone();
            let why = match leader {
                None => "no leader responds".to_owned(),
                Some(leader) => match why_not_ready(&status_client, &were_running, &leader).await {
                    None => return Ok(leader),
                    Some(why) => why,
                },
            };
            for process in &were_running {
                if let ProcessState::Exited(how) = process.state() {
                    let (name, log, tail) = (process.name.clone(), process.log_path(), process.log_tail());
                    return Err(LocalError::Exited { name, how, log, tail });
                }
            }
            if began.elapsed() >= max_wait {
                return Err(LocalError::NotReady {
                    after_ms: max_wait.as_millis(),
                    why,
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Stops all replicas with SIGTERM, and kills those that are still running after `max_wait`.
    pub async fn stop(self, max_wait: Duration) {
        for process in &self.processes {
            // Errors are ignored, because a replica may already have exited. A paused one must be resumed to
            // handle the signal.
            let _ = process.terminate();
            if process.state() == ProcessState::Paused {
                let _ = process.resume();
            }
        }
        let all = async {
            for process in &self.processes {
                process.exited().await;
            }
        };
        if timeout(max_wait, all).await.is_err() {
            for process in &self.processes {
                let _ = process.kill();
                process.exited().await;
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in &self.processes {
            let _ = process.kill();
        }
    }
}

fn is_running(process: &Process) -> bool {
    process.state() == ProcessState::Running
}

/// Returns why one of the running `processes` does not know `leader` yet, or `None` if all do.
async fn why_not_ready(client: &Client, processes: &[&Process], leader: &Leader) -> Option<String> {
    for process in processes.iter().filter(|process| is_running(process)) {
        // Look the id up by address, because only the cluster knows the id of a replica that joined.
        let address = process.client_address();
        let members = client.members();
        let mut matching = members.iter().filter(|member| member.client_address == address);
        let Some(node) = matching.next_back().map(|member| NodeId(member.node_id)) else {
            return Some(format!("replica {} is not a member yet", process.name));
        };
        let status = match client.cluster().status(node).await {
            Ok(status) => status,
            // With `operator_address`, the client port serves no status.
            Err(Error::Denied { .. }) if process.is_ready().await => continue,
            Err(error) => return Some(format!("replica {} returned no status: {error}", process.name)),
        };
        let known = status.topology.and_then(|topology| topology.leader);
        if known.is_none_or(|known| known.node_id != leader.node.0) {
            return Some(format!("replica {} does not know the leader yet", process.name));
        }
    }
    None
}

/// Configures a replica's process without starting it.
fn replica_process(config: &ClusterConfig, name: &str, node: NodeId, ports: Ports, list: &str) -> Process {
    let directory = config.directory.join(name);
    let mut arguments: Vec<String> = [
        "serve",
        "--name",
        name,
        "--replicas",
        list,
        "--data-dir",
        &directory.join("data").display().to_string(),
        "--bind",
        "127.0.0.1",
        "--http",
        &format!("127.0.0.1:{}", ports.http),
        "--stop-with-parent",
        &std::process::id().to_string(),
    ]
    .map(str::to_owned)
    .to_vec();
    arguments.extend(config.arguments.iter().cloned());
    Process::new(
        name.to_owned(),
        node,
        ports,
        config.program.clone(),
        arguments,
        config.variables.clone(),
        directory,
    )
}

fn replica_spec(name: &str, ports: &Ports) -> String {
    format!(
        "{name}=127.0.0.1:{}/{}/{}",
        ports.client, ports.peer, ports.liveness
    )
}

/// Loads the ports saved in `directory`, or picks and saves free ones.
fn cluster_ports(directory: &Path, replicas: usize) -> Result<Vec<Ports>, LocalError> {
    let path = directory.join("ports");
    let numbers = match std::fs::read_to_string(&path)
        .ok()
        .and_then(|text| read_ports(&text, replicas))
    {
        Some(numbers) => numbers,
        None => {
            let numbers = ports::free(replicas * 4)?;
            let text: Vec<String> = numbers.iter().map(u16::to_string).collect();
            let written = std::fs::create_dir_all(directory)
                .and_then(|()| std::fs::write(&path, text.join(" ") + "\n"));
            written.map_err(|cause| LocalError::File { path, cause })?;
            numbers
        }
    };
    let to_ports = |chunk: &[u16; 4]| Ports {
        client: chunk[0],
        peer: chunk[1],
        liveness: chunk[2],
        http: chunk[3],
    };
    Ok(numbers.as_chunks().0.iter().map(to_ports).collect())
}

fn read_ports(text: &str, replicas: usize) -> Option<Vec<u16>> {
    let numbers: Option<Vec<u16>> = text
        .split_whitespace()
        .map(|number| number.parse().ok())
        .collect();
    numbers.filter(|numbers| numbers.len() == replicas * 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_its_ports() {
        let directory = tempfile::tempdir().expect("a directory");
        let first = cluster_ports(directory.path(), 3).expect("ports");
        assert_eq!(first.len(), 3);
        let again = cluster_ports(directory.path(), 3).expect("ports");
        let clients = |ports: &[Ports]| ports.iter().map(|ports| ports.client).collect::<Vec<_>>();
        assert_eq!(clients(&first), clients(&again));
        let cases = [
            ("four ports for one replica", "1 2 3 4", 1, true),
            ("too few ports for three replicas", "1 2 3 4", 3, false),
            ("truncated", "1 2 3", 1, false),
            ("not numbers", "1 2 3 x", 1, false),
            ("a port above 65535", "1 2 3 70000", 1, false),
            ("empty", "", 1, false),
        ];
        for (name, text, replicas, want) in cases {
            assert_eq!(read_ports(text, replicas).is_some(), want, "{name}");
        }
    }

    #[tokio::test]
    async fn ready_reports_an_exited_replica_with_its_log_tail() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().expect("a directory");
        let program = directory.path().join("program");
        std::fs::write(
            &program,
            "#!/bin/sh\nread line < \"$0.go\"\necho it is broken >&2\nexit 3\n",
        )
        .expect("a script");
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("can be run");
        let go = directory.path().join("program.go");
        assert!(
            std::process::Command::new("mkfifo")
                .arg(&go)
                .status()
                .expect("mkfifo runs")
                .success()
        );
        let cluster = Cluster::start(ClusterConfig::new(&program, directory.path()).replicas(1))
            .await
            .expect("starts");
        let ready = cluster.ready(Duration::from_secs(60));
        // The script waits for this line, so it is still running when `ready` first checks it.
        let release = tokio::task::spawn_blocking(move || std::fs::write(go, "go\n"));
        let error = ready.await.expect_err("the replica exits");
        assert!(
            matches!(&error, LocalError::Exited { name, tail, .. } if name == "a" && tail == "it is broken"),
            "{error}"
        );
        release
            .await
            .expect("the task ends")
            .expect("the script reads the line");
    }
}

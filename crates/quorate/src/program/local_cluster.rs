//! Three replicas of a user's program as child processes, for its tests and its `dev` command.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use quorate_client::Client;
use quorate_local::{Balancer, Cluster, ClusterConfig, ProcessState};
use tempfile::TempDir;

const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Three processes of a program that has [`Program`](crate::Program)'s `serve` command, on free local ports.
/// Dropping it kills them and removes their data. On Linux they also end with the thread that started them.
///
/// In a test: `LocalCluster::start(env!("CARGO_BIN_EXE_scheduler")).await?`.
#[derive(Debug)]
pub struct LocalCluster {
    cluster: Cluster,
    client: Client,
    _directory: TempDir,
}

impl LocalCluster {
    /// Starts the replicas, and waits until all of them know the leader.
    pub async fn start(program: impl AsRef<Path>) -> io::Result<Self> {
        let directory = TempDir::with_prefix("quorate-")?;
        let config = ClusterConfig::new(program, directory.path());
        let cluster = Cluster::start(config).await.map_err(io::Error::other)?;
        cluster.ready(READY_TIMEOUT).await.map_err(io::Error::other)?;
        let client = cluster.client().map_err(io::Error::other)?;
        Ok(Self {
            cluster,
            client,
            _directory: directory,
        })
    }

    /// A client of this cluster.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The client addresses of the replicas.
    #[must_use]
    pub fn seeds(&self) -> Vec<String> {
        self.cluster.seeds()
    }

    /// Kills the leader with SIGKILL, waits for its end, and returns its name.
    pub async fn kill_leader(&self) -> io::Result<String> {
        let leader = self.client.ready().await.map_err(io::Error::other)?;
        let process = self.cluster.process_by_address(&leader.address);
        let process = process.ok_or_else(|| io::Error::other("the leader is not one of these processes"))?;
        process.kill().map_err(io::Error::other)?;
        process.exited().await;
        Ok(process.name().to_owned())
    }

    /// Starts the killed replicas again, and waits until they know the leader.
    pub async fn restart_killed(&self) -> io::Result<()> {
        for process in self.cluster.processes() {
            if matches!(process.state(), ProcessState::Exited(_)) {
                process.start().map_err(io::Error::other)?;
            }
        }
        self.cluster
            .ready(READY_TIMEOUT)
            .await
            .map(drop)
            .map_err(io::Error::other)
    }

    pub(super) async fn balancer(&self, port: u16) -> io::Result<Balancer> {
        Balancer::start(&self.cluster, Some(port))
            .await
            .map_err(io::Error::other)
    }

    /// Prints each exit, and returns when no replica is left.
    pub(super) async fn report_exits(&self) {
        let processes = self.cluster.processes();
        let exits = processes.iter().map(async |process| {
            process.exited().await;
            if let ProcessState::Exited(status) = process.state() {
                let (name, log) = (process.name(), process.log_path());
                let _ = writeln!(
                    io::stdout(),
                    "replica {name} exited: {status}; log {}",
                    log.display()
                );
            }
        });
        futures_util::future::join_all(exits).await;
    }

    pub(super) fn describe(&self, out: &mut impl io::Write) -> io::Result<()> {
        for process in self.cluster.processes() {
            writeln!(
                out,
                "replica {}: {}, process {}, console http://{}/, log {}",
                process.name(),
                process.client_address(),
                process.pid().unwrap_or_default(),
                process.http_address(),
                process.log_path().display()
            )?;
        }
        Ok(())
    }
}

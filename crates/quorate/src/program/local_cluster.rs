//! Three replicas of a user's program as child processes, for its tests and its `dev` command.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::Client;
use quorate_local::{Balancer, Cluster, ClusterConfig, Process, ProcessState};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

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

/// The settings of a [`LocalCluster`]. They apply to every replica, also after a restart.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until `start` is called"]
pub struct LocalClusterBuilder {
    program: PathBuf,
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
}

impl LocalClusterBuilder {
    /// Adds an argument to `serve`, such as `--quota-backend-bytes=16MiB`.
    pub fn arg(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.push((name.into(), value.into()));
        self
    }

    /// Starts the replicas, and waits until all of them know the leader. If one exits, the error has the end of its log.
    pub async fn start(self) -> io::Result<LocalCluster> {
        let directory = TempDir::with_prefix("quorate-")?;
        let mut config = ClusterConfig::new(self.program, directory.path());
        for argument in self.arguments {
            config = config.argument(argument);
        }
        for (name, value) in self.variables {
            config = config.variable(name, value);
        }
        let cluster = Cluster::start(config).await.map_err(io::Error::other)?;
        let exits = cluster
            .processes()
            .iter()
            .map(|process| Box::pin(exit_error(process)));
        tokio::select! {
            ready = cluster.ready(READY_TIMEOUT) => ready.map_err(io::Error::other)?,
            (error, ..) = futures_util::future::select_all(exits) => return Err(error),
        };
        let client = cluster.client().map_err(io::Error::other)?;
        Ok(LocalCluster {
            cluster,
            client,
            _directory: directory,
        })
    }
}

impl LocalCluster {
    /// Starts the replicas with the default settings, and waits until all of them know the leader.
    pub async fn start(program: impl AsRef<Path>) -> io::Result<Self> {
        Self::builder(program).start().await
    }

    /// Returns a builder, for a cluster with other settings.
    pub fn builder(program: impl AsRef<Path>) -> LocalClusterBuilder {
        LocalClusterBuilder {
            program: program.as_ref().to_owned(),
            arguments: Vec::new(),
            variables: Vec::new(),
        }
    }

    /// The names of the replicas, in the order of [`Self::seeds`].
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        self.cluster.processes().iter().map(Process::name).collect()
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

    /// The address of a replica's probes, metrics and console.
    pub fn http_address(&self, name: &str) -> io::Result<String> {
        Ok(self.process(name)?.http_address())
    }

    /// What a replica has written to its standard error, across restarts.
    pub fn log(&self, name: &str) -> io::Result<String> {
        let bytes = std::fs::read(self.process(name)?.log_path())?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Waits until the running replicas agree that one of them leads, and returns its name.
    pub async fn leader(&self) -> io::Result<String> {
        let deadline = Instant::now() + READY_TIMEOUT;
        while self.has_majority() && Instant::now() < deadline {
            let leader = self
                .cluster
                .ready(READY_TIMEOUT)
                .await
                .map_err(io::Error::other)?;
            if let Some(process) = self.cluster.process_by_address(&leader.address)
                && process.state() == ProcessState::Running
            {
                return Ok(process.name().to_owned());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(io::Error::other("no running replica leads a majority"))
    }

    /// Transfers leadership to a replica. If that one does not take over, another does.
    pub async fn transfer_leadership(&self, name: &str) -> io::Result<()> {
        let node = self.process(name)?.node();
        let result = self.client.cluster().transfer_leadership(Some(node)).await;
        result.map(drop).map_err(io::Error::other)
    }

    /// Stops a replica with SIGSTOP. Its connections stay open, as those of a hung host do.
    pub fn freeze(&self, name: &str) -> io::Result<()> {
        self.process(name)?.pause().map_err(io::Error::other)
    }

    /// Lets a frozen replica continue.
    pub fn resume(&self, name: &str) -> io::Result<()> {
        self.process(name)?.resume().map_err(io::Error::other)
    }

    /// Kills a replica with SIGKILL, and waits for its end.
    pub async fn kill(&self, name: &str) -> io::Result<()> {
        let process = self.process(name)?;
        process.kill().map_err(io::Error::other)?;
        process.exited().await;
        Ok(())
    }

    /// Kills the leader with SIGKILL, waits for its end, and returns its name.
    pub async fn kill_leader(&self) -> io::Result<String> {
        let leader = self.client.ready().await.map_err(io::Error::other)?;
        let process = self.cluster.process_by_address(&leader.address);
        let process = process.ok_or_else(|| io::Error::other("the leader is not one of these processes"))?;
        self.kill(process.name()).await?;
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

    /// One step of a rolling upgrade: stops a replica with SIGTERM, unless it has exited, and starts `program` on its
    /// data. Later restarts use that program too.
    ///
    /// If a majority is running, this waits until the replica is ready. If it exits, the error has the end of its log.
    pub async fn restart_with(&self, name: &str, program: impl AsRef<Path>) -> io::Result<()> {
        let process = self.process(name)?;
        stop(process).await?;
        process.start_with(program.as_ref()).map_err(io::Error::other)?;
        let ready = async {
            while self.has_majority() && !process.is_ready().await {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            error = exit_error(process) => Err(error),
            ready = timeout(READY_TIMEOUT, ready) => ready.map_err(|_| failure(process, "did not become ready")),
        }
    }

    fn process(&self, name: &str) -> io::Result<&Process> {
        let mut processes = self.cluster.processes().iter();
        processes.find(|process| process.name() == name).ok_or_else(|| {
            let message = format!(
                "there is no replica {name:?}; choose from {}",
                self.names().join(", ")
            );
            io::Error::new(io::ErrorKind::NotFound, message)
        })
    }

    fn has_majority(&self) -> bool {
        let processes = self.cluster.processes();
        let running = processes
            .iter()
            .filter(|process| process.state() == ProcessState::Running);
        running.count() > processes.len() / 2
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

async fn stop(process: &Process) -> io::Result<()> {
    // Both fail if the replica has exited. A frozen one must resume to handle the signal.
    let _ = process.terminate();
    let _ = process.resume();
    let exited = timeout(READY_TIMEOUT, process.exited()).await;
    exited.map_err(|_| failure(process, "did not stop after SIGTERM"))
}

async fn exit_error(process: &Process) -> io::Error {
    process.exited().await;
    match process.state() {
        ProcessState::Exited(status) => failure(process, &format!("exited ({status})")),
        _ => failure(process, "exited"),
    }
}

fn failure(process: &Process, what: &str) -> io::Error {
    let (name, tail) = (process.name(), process.log_tail());
    io::Error::other(format!("replica {name} {what}; the end of its log:\n{tail}"))
}

//! Runs etcd members as child processes.
//!
//! Each member has its own data directory and runs with fsync enabled. Dropping a member's handle kills it.

use std::fs::OpenOptions;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_host::entropy::random_fraction;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::timing::EtcdTiming;
use crate::error::BenchError;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
const CANDIDATE_PORTS: std::ops::Range<u16> = 10_000..14_980;
const PORT_ATTEMPTS: usize = 200;

/// The members of one etcd cluster. Dropping it kills those that are still running.
pub struct EtcdMembers {
    members: Vec<EtcdMember>,
    addresses: Vec<String>,
}

/// One member, running or not.
pub struct EtcdMember {
    name: String,
    program: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    child: Mutex<Option<Child>>,
}

impl EtcdMembers {
    /// Configures a cluster of `count` members, without starting them.
    pub fn new(program: &Path, timing: EtcdTiming, count: usize, dir: &Path) -> Result<Self, BenchError> {
        let directory = dir.join(timing.name());
        std::fs::create_dir_all(&directory)
            .map_err(|cause| BenchError::io("make a directory for etcd", cause))?;
        let ports = free_ports(2 * count)?;
        let (clients, peers) = ports.split_at(count);
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let initial: Vec<String> = peers
            .iter()
            .enumerate()
            .map(|(number, port)| format!("m{number}={}", url(port)))
            .collect();
        let initial = initial.join(",");
        let member = |(number, (client, peer)): (usize, (&u16, &u16))| {
            let name = format!("m{number}");
            let data = directory.join(&name);
            let mut arguments = vec![
                format!("--name={name}"),
                format!("--data-dir={}", data.display()),
                format!("--listen-client-urls={}", url(client)),
                format!("--advertise-client-urls={}", url(client)),
                format!("--listen-peer-urls={}", url(peer)),
                format!("--initial-advertise-peer-urls={}", url(peer)),
                format!("--initial-cluster={initial}"),
                "--initial-cluster-state=new".to_owned(),
                // The default since etcd 3.6. With its own default, 3.5 keeps ten times as much log in memory.
                "--snapshot-count=10000".to_owned(),
                "--log-level=error".to_owned(),
            ];
            arguments.extend(timing.flags().iter().map(|&flag| flag.to_owned()));
            let log = directory.join(format!("{name}.log"));
            EtcdMember {
                name,
                program: program.to_owned(),
                arguments,
                log,
                child: Mutex::new(None),
            }
        };
        Ok(Self {
            members: clients.iter().zip(peers).enumerate().map(member).collect(),
            addresses: clients.iter().map(|port| format!("127.0.0.1:{port}")).collect(),
        })
    }

    /// All members.
    #[must_use]
    pub fn all(&self) -> &[EtcdMember] {
        &self.members
    }

    /// The members' client addresses, in the order of [`Self::all`].
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The member with this index.
    pub fn get(&self, member: usize) -> Result<&EtcdMember, BenchError> {
        self.members
            .get(member)
            .ok_or_else(|| BenchError::Internal(format!("there is no etcd member {member}")))
    }

    /// Kills all members. Their data is not needed, so there is no graceful shutdown.
    pub async fn stop(&self) {
        for member in &self.members {
            if member.signal(Signal::KILL).is_ok() {
                let _ = member.wait_for_exit().await;
            }
        }
    }
}

impl EtcdMember {
    /// Starts the member, with its data from any earlier run.
    pub fn start(&self) -> Result<(), BenchError> {
        let failed = |cause| BenchError::io(format!("start etcd member {}", self.name), cause);
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(failed)?;
        let child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::from(log))
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        *self.child() = Some(child);
        Ok(())
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), BenchError> {
        let pid = self
            .pid()
            .and_then(|pid| i32::try_from(pid).ok())
            .and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| BenchError::Etcd(format!("member {} is not running", self.name)))?;
        // Only `wait_for_exit` reaps the child, so the process id cannot have been reused.
        kill_process(pid, signal)
            .map_err(|errno| BenchError::io(format!("signal etcd member {}", self.name), errno.into()))
    }

    /// Sends SIGKILL to the member.
    pub fn kill(&self) -> Result<(), BenchError> {
        self.signal(Signal::KILL)
    }

    /// The process id, while the member is running.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child().as_ref().and_then(Child::id)
    }

    /// Waits until the process has exited. After a timeout, kills it and fails.
    pub async fn wait_for_exit(&self) -> Result<(), BenchError> {
        let Some(mut child) = self.child().take() else {
            return Ok(());
        };
        match timeout(SHUTDOWN_TIMEOUT, child.wait()).await {
            Ok(ended) => ended
                .map(drop)
                .map_err(|cause| BenchError::io("wait for etcd to exit", cause)),
            // Dropping `child` kills the process.
            Err(_) => Err(BenchError::Etcd(format!("member {} did not exit", self.name))),
        }
    }

    fn child(&self) -> MutexGuard<'_, Option<Child>> {
        self.child.lock()
    }
}

/// Finds consecutive ports on 127.0.0.1 that are free now. They are below the ephemeral range, so an outgoing
/// connection cannot take the port of a member that is down.
fn free_ports(count: usize) -> Result<Vec<u16>, BenchError> {
    for _ in 0..PORT_ATTEMPTS {
        let start = CANDIDATE_PORTS
            .start
            .saturating_add(random_below(CANDIDATE_PORTS.end - CANDIDATE_PORTS.start));
        let ports: Vec<u16> = (start..).take(count).collect();
        if ports
            .iter()
            .all(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        {
            return Ok(ports);
        }
    }
    Err(BenchError::Etcd(format!(
        "cannot find {count} free ports on 127.0.0.1 between 10000 and 14999"
    )))
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // the result fits in a u16
fn random_below(width: u16) -> u16 {
    (f64::from(width) * random_fraction()) as u16
}

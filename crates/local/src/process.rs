//! Runs one replica of a local cluster as a child process.
//!
//! A process is signalled and reaped under one lock, so a signal never reaches another process that reuses
//! its id. [`Process::state`] shows an exit at once. The log is one file across restarts.

use std::fs::{File, OpenOptions};
use std::future::poll_fn;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quorate_types::NodeId;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::sync::watch;

use crate::error::LocalError;

const LOG_TAIL_BYTES: u64 = 4_096;
const LOG_TAIL_LINES: usize = 12;

/// The state of a replica's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessState {
    /// The process is running.
    Running,
    /// The process is paused.
    Paused,
    /// The process has exited, or was never started. Holds a description of its exit status.
    Exited(String),
}

/// One replica. All methods take `&self`; two threads may signal it at once.
#[derive(Debug)]
pub struct Process {
    pub(crate) name: String,
    pub(crate) node: NodeId,
    pub(crate) ports: Ports,
    program: Mutex<PathBuf>,
    pub(crate) arguments: Vec<String>,
    variables: Vec<(String, String)>,
    pub(crate) directory: PathBuf,
    instance: Mutex<Option<Instance>>,
    state: Arc<watch::Sender<ProcessState>>,
}

/// The four ports of a replica on 127.0.0.1.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ports {
    pub(crate) client: u16,
    pub(crate) peer: u16,
    pub(crate) liveness: u16,
    pub(crate) http: u16,
}

/// The most recently started process of a replica.
#[derive(Debug)]
struct Instance {
    pid: Pid,
    /// Owned by the task that waits for the exit.
    child: Weak<Mutex<Child>>,
    /// SIGKILL was sent, so later signals are rejected, even before the exit has been observed.
    is_killed: bool,
}

impl Process {
    pub(crate) fn new(
        name: String,
        node: NodeId,
        ports: Ports,
        program: PathBuf,
        arguments: Vec<String>,
        variables: Vec<(String, String)>,
        directory: PathBuf,
    ) -> Self {
        let state = Arc::new(watch::Sender::new(ProcessState::Exited("not started".to_owned())));
        Self {
            name,
            node,
            ports,
            program: Mutex::new(program),
            arguments,
            variables,
            directory,
            instance: Mutex::new(None),
            state,
        }
    }

    /// The replica's name: `a`, `b`, and so on.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The node id of an initial member. It is 0 for a replica that joined, whose id the cluster assigns.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The address of the client port.
    #[must_use]
    pub fn client_address(&self) -> String {
        address(self.ports.client)
    }

    /// The address of the peer port.
    #[must_use]
    pub fn peer_address(&self) -> String {
        address(self.ports.peer)
    }

    /// The address of the port on which peers check that this replica is alive.
    #[must_use]
    pub fn liveness_address(&self) -> String {
        address(self.ports.liveness)
    }

    /// The HTTP address for probes, metrics and the console.
    #[must_use]
    pub fn http_address(&self) -> String {
        address(self.ports.http)
    }

    /// The replica's data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// The file that collects the replica's standard error, across restarts.
    #[must_use]
    pub fn log_path(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// The process id, while the replica is running or paused.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        let instance = self.instance();
        let pid = instance
            .as_ref()
            .map(|instance| instance.pid.as_raw_nonzero().get().unsigned_abs());
        pid.filter(|_| !matches!(*self.state.borrow(), ProcessState::Exited(_)))
    }

    /// The current state of the process.
    #[must_use]
    pub fn state(&self) -> ProcessState {
        self.state.borrow().clone()
    }

    pub(crate) fn state_changes(&self) -> watch::Receiver<ProcessState> {
        self.state.subscribe()
    }

    /// Starts the replica, with the same ports and data as before. Fails if it is already running.
    ///
    /// Linux sends the parent-death signal when the parent *thread* exits, so the process dies with the
    /// thread that calls this. Call it from one that lives as long as the program: the main thread or a
    /// worker of the runtime.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(&self) -> Result<(), LocalError> {
        let program = lock(&self.program).clone();
        self.start_with(&program)
    }

    /// Like [`Self::start`], with another program. Later starts use it too.
    pub fn start_with(&self, program: &Path) -> Result<(), LocalError> {
        let mut instance = self.instance();
        if !matches!(*self.state.borrow(), ProcessState::Exited(_)) {
            return Err(LocalError::Running(self.name.clone()));
        }
        let log = self.open_log()?;
        let spawn_error = |cause| LocalError::Spawn {
            program: program.to_owned(),
            cause,
        };
        let child = Command::new(program)
            .args(&self.arguments)
            // Only the explicit arguments may configure TLS, so do not inherit these variables.
            .env_remove("QUORATE_TLS_CERT")
            .env_remove("QUORATE_TLS_KEY")
            .env_remove("QUORATE_TLS_CA")
            .env_remove("QUORATE_TLS_CLIENT_CA")
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::from(log))
            // Shield the replica from Ctrl-C. The parent receives it, and stops the replicas in order.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(spawn_error)?;
        let id = child
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw);
        let pid = id.ok_or_else(|| spawn_error(std::io::Error::other("the started process has no id")))?;
        *lock(&self.program) = program.to_owned();
        let child = Arc::new(Mutex::new(child));
        *instance = Some(Instance {
            pid,
            child: Arc::downgrade(&child),
            is_killed: false,
        });
        self.state.send_replace(ProcessState::Running);
        let state = Arc::clone(&self.state);
        // This task ends when the process exits. If the runtime drops the task first, the process is killed.
        tokio::spawn(async move {
            // `wait` is cancel-safe, so the lock is held only during each poll.
            let exit = poll_fn(|context| {
                let mut child = lock(&child);
                pin!(child.wait()).poll(context)
            });
            let how = match exit.await {
                Ok(status) => status.to_string(),
                Err(error) => format!("waiting for it failed: {error}"),
            };
            state.send_replace(ProcessState::Exited(how));
        });
        Ok(())
    }

    /// Sends SIGKILL. Any later signal fails as if the replica were not running.
    pub fn kill(&self) -> Result<(), LocalError> {
        self.signal(Signal::KILL, None)
    }

    /// Sends SIGTERM, which requests a graceful shutdown.
    pub fn terminate(&self) -> Result<(), LocalError> {
        self.signal(Signal::TERM, None)
    }

    /// Pauses the process with SIGSTOP.
    pub fn pause(&self) -> Result<(), LocalError> {
        self.signal(Signal::STOP, Some(ProcessState::Paused))
    }

    /// Resumes the process with SIGCONT after [`Self::pause`].
    pub fn resume(&self) -> Result<(), LocalError> {
        self.signal(Signal::CONT, Some(ProcessState::Running))
    }

    /// Waits until the process has exited.
    pub async fn exited(&self) {
        let has_exited = |state: &ProcessState| matches!(state, ProcessState::Exited(_));
        // Cannot fail, because `self` owns the sender.
        let _ = self.state.subscribe().wait_for(has_exited).await;
    }

    /// Whether `/readyz` responds with 200. For a paused replica, this waits until it resumes.
    pub async fn is_ready(&self) -> bool {
        let mut response = String::new();
        let request = async {
            let mut stream = TcpStream::connect(self.http_address()).await?;
            stream
                .write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n")
                .await?;
            AsyncReadExt::read_to_string(&mut stream, &mut response).await
        };
        request.await.is_ok() && response.split(' ').nth(1) == Some("200")
    }

    /// The last lines of the replica's log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        tail(&self.log_path()).unwrap_or_else(|error| format!("(the log cannot be read: {error})"))
    }

    fn signal(&self, signal: Signal, next_state: Option<ProcessState>) -> Result<(), LocalError> {
        let mut instance = self.instance();
        let not_running = || LocalError::NotRunning(self.name.clone());
        let instance = instance
            .as_mut()
            .filter(|instance| {
                !instance.is_killed && !matches!(*self.state.borrow(), ProcessState::Exited(_))
            })
            .ok_or_else(not_running)?;
        let child = instance.child.upgrade().ok_or_else(not_running)?;
        let child = lock(&child);
        // A child that has been reaped has no id.
        child.id().ok_or_else(not_running)?;
        match kill_process(instance.pid, signal) {
            Ok(()) => instance.is_killed = signal == Signal::KILL,
            Err(rustix::io::Errno::SRCH) => return Err(not_running()),
            Err(errno) => {
                return Err(LocalError::Signal {
                    name: self.name.clone(),
                    cause: errno.into(),
                });
            }
        }
        if let Some(next_state) = next_state {
            // Never overwrite an exit that was observed in the meantime.
            self.state.send_if_modified(|state| {
                let alive = !matches!(state, ProcessState::Exited(_));
                if alive {
                    *state = next_state;
                }
                alive
            });
        }
        Ok(())
    }

    fn open_log(&self) -> Result<File, LocalError> {
        let path = self.log_path();
        let failed = |cause| LocalError::File {
            path: path.clone(),
            cause,
        };
        std::fs::create_dir_all(&self.directory).map_err(failed)?;
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(failed)
    }

    fn instance(&self) -> MutexGuard<'_, Option<Instance>> {
        lock(&self.instance)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn tail(path: &Path) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    Ok(lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(directory: &Path, program: &str, arguments: &[&str]) -> Process {
        let ports = Ports {
            client: 1,
            peer: 2,
            liveness: 3,
            http: 4,
        };
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        Process::new(
            "a".to_owned(),
            NodeId(1),
            ports,
            program.into(),
            arguments,
            Vec::new(),
            directory.to_owned(),
        )
    }

    #[tokio::test]
    async fn a_process_is_paused_resumed_killed_and_started_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let process = process(directory.path(), "sleep", &["1000"]);
        assert!(matches!(process.kill(), Err(LocalError::NotRunning(_))));
        for _ in 0..2 {
            process.start().expect("starts");
            assert!(matches!(process.start(), Err(LocalError::Running(_))));
            assert!(process.pid().is_some());
            process.pause().expect("pauses");
            assert_eq!(process.state(), ProcessState::Paused);
            process.resume().expect("resumes");
            assert_eq!(process.state(), ProcessState::Running);
            process.pause().expect("pauses");
            process.kill().expect("a paused process can be killed");
            // Resuming fails whether or not the exit has been observed yet.
            assert!(matches!(process.resume(), Err(LocalError::NotRunning(_))));
            process.exited().await;
            assert!(matches!(process.state(), ProcessState::Exited(how) if how.contains("signal")));
            assert_eq!(process.pid(), None);
            assert!(matches!(process.resume(), Err(LocalError::NotRunning(_))));
        }
    }

    #[tokio::test]
    async fn process_has_its_own_process_group() {
        let directory = tempfile::tempdir().expect("a directory");
        let process = process(directory.path(), "sleep", &["1000"]);
        process.start().expect("starts");
        let pid = process
            .pid()
            .and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        assert_eq!(rustix::process::getpgid(pid).ok(), pid);
        process.kill().expect("is killed");
        process.exited().await;
    }

    #[tokio::test]
    async fn log_tail_returns_the_last_lines() {
        let directory = tempfile::tempdir().expect("a directory");
        let process = process(directory.path(), "sh", &["-c", "seq 1 20 >&2; exit 3"]);
        process.start().expect("starts");
        process.exited().await;
        assert!(matches!(process.state(), ProcessState::Exited(how) if how.contains('3')));
        assert_eq!(process.log_tail().lines().next(), Some("9"));
        assert_eq!(process.log_tail().lines().last(), Some("20"));
    }

    #[tokio::test]
    async fn spawn_error_names_the_missing_program() {
        let directory = tempfile::tempdir().expect("a directory");
        let error = process(directory.path(), "/no/such/program", &[])
            .start()
            .expect_err("cannot start");
        assert_eq!(error.to_string(), "/no/such/program cannot be started");
    }
}

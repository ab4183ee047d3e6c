//! The supervisor's handle to its watchdog, the child process that starts and stops the service.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::CommandExt;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::time::timeout;

use super::channel::{Channel, WATCHDOG_NAME, WatchdogEvent};
use super::command;
use super::process::{Children, ProcessGroup, set_new_session};
use crate::settings::Service;

/// How long a watchdog may take to start, or to exit once it has nothing to do.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Dropping the handle makes the watchdog stop the service and exit.
#[derive(Debug)]
pub(super) struct WatchdogHandle {
    pub(super) channel: Channel,
    pub(super) cgroup_error: Option<String>,
    process: ProcessGroup,
}

impl WatchdogHandle {
    pub(super) async fn start(
        service: &Service,
        children: &Children,
        locks: &[UnixDatagram],
    ) -> io::Result<Self> {
        let mut watchdog = Self::spawn(children, locks)?;
        let handshake = async {
            watchdog.channel.send_large(service).await.ok()?;
            watchdog.channel.receive::<WatchdogEvent>().await
        };
        if let Ok(Some(WatchdogEvent::Ready { cgroup_error })) = timeout(RESPONSE_TIMEOUT, handshake).await {
            watchdog.cgroup_error = cgroup_error;
            return Ok(watchdog);
        }
        watchdog.kill();
        Err(io::Error::other("it did not become ready"))
    }

    fn spawn(children: &Children, locks: &[UnixDatagram]) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let channel = Channel::new(ours)?;
        let mut fds = vec![theirs.as_raw_fd()];
        fds.extend(locks.iter().map(AsRawFd::as_raw_fd));
        // This path is the running binary, even after an upgrade has replaced the file.
        let mut command = command::without_credentials("/proc/self/exe");
        command.arg0(WATCHDOG_NAME).args(fds.iter().map(RawFd::to_string));
        set_new_session(&mut command, fds);
        children.exclude_current_children_from_kill()?;
        let process = children.spawn(&mut command)?;
        Ok(Self {
            channel,
            cgroup_error: None,
            process,
        })
    }

    pub(super) fn pid(&self) -> Pid {
        self.process.leader()
    }

    pub(super) fn kill(&self) {
        self.process.signal(Signal::KILL);
    }

    /// Ends a watchdog that runs no service.
    pub(super) async fn close(mut self) {
        self.channel.close();
        if timeout(RESPONSE_TIMEOUT, self.process.exited()).await.is_err() {
            self.kill();
        }
    }
}

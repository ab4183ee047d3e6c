//! The messages between the supervisor, which renews the lease on an elected role, and the watchdog process,
//! which runs the role's service until the lease's deadline. They are lines of JSON on a Unix socket. The
//! first message is the [`Service`](crate::settings::Service).

use std::io::{self, Write};
use std::net::Shutdown;
use std::os::unix::net;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;

use super::clock::BootTime;
use super::process::ExitStatus;

/// The watchdog's `argv[0]` and process name. `pkill quorate` does not match it.
pub(super) const WATCHDOG_NAME: &str = "role-watchdog";

/// From the supervisor to the watchdog. Closing the socket also stops the service.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum SupervisorCommand {
    /// Start the service with this fencing token. A watchdog does this at most once.
    Start { token: u64, deadline: BootTime },
    /// The lease was renewed, so the deadline moves later.
    Extend { deadline: BootTime },
    /// Replace the deadline, even if the new deadline is earlier, and the time at which to suspend the program.
    Reset {
        suspend_at: Option<BootTime>,
        deadline: BootTime,
    },
    /// Pass a signal to the program.
    Forward { signal: i32 },
    /// Stop the service, beginning with this signal.
    Stop { signal: i32 },
}

/// From the watchdog to the supervisor.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum WatchdogEvent {
    /// The watchdog waits for [`SupervisorCommand::Start`]. An error means that the program gets no cgroup.
    Ready { cgroup_error: Option<String> },
    /// Acknowledges [`SupervisorCommand::Extend`].
    Extended { deadline: BootTime },
    /// Every part of the service was started.
    Started,
    /// The stop has begun, and cannot be cancelled.
    Stopping(StopReason),
    /// SIGKILL was sent and the virtual IPs were removed. The remaining cleanup may run past the deadline.
    Fenced,
    /// The last message. The service has certainly stopped only if `result` is `Ok`.
    Stopped {
        program: Option<ExitStatus>,
        result: Result<(), String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StopReason {
    Requested,
    /// The lease was not renewed in time.
    Expired,
    Exited(ExitStatus),
    Failed(String),
    /// A health check that runs only on the role's holder failed.
    Unhealthy(String),
    /// The host's network cannot carry the addresses. The service itself has not failed.
    Network(String),
}

#[derive(Debug)]
pub(super) struct Channel {
    reader: Lines<BufReader<UnixStream>>,
    writer: net::UnixStream,
}

impl Channel {
    pub(super) fn new(socket: net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            writer: socket.try_clone()?,
            reader: BufReader::new(UnixStream::from_std(socket)?).lines(),
        })
    }

    /// Sends a short message without blocking. A full buffer closes the channel, so no message is skipped.
    pub(super) fn send(&mut self, message: &impl Serialize) {
        if self.writer.write_all(&encode(message)).is_err() {
            self.close();
        }
    }

    /// Sends a message that may exceed the socket's buffer.
    pub(super) async fn send_large(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.reader.get_mut().get_mut().write_all(&encode(message)).await
    }

    /// The next message, or `None` if the peer is gone. Cancel-safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.reader.next_line().await.ok()??).ok()
    }

    /// Asks the kernel whether input is waiting, because the runtime may not have polled the socket yet.
    pub(super) fn has_unread_bytes(&self) -> bool {
        rustix::io::ioctl_fionread(&self.writer).is_ok_and(|bytes| bytes > 0)
    }

    pub(super) fn close(&self) {
        let _ = self.writer.shutdown(Shutdown::Write);
    }
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(message).expect("a message serializes");
    line.push(b'\n');
    line
}

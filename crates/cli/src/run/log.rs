//! Non-blocking logging for `quorate run`. A thread writes to standard error; a full queue drops lines.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Sender, SyncSender};
use std::thread;
use std::time::Duration;

use crate::exit::Failure;

const QUEUED_LINES_MAX: usize = 1_024;
/// How long the process waits for the last lines before it exits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

enum Message {
    Line(Vec<u8>),
    /// Acknowledged once the lines before it are written.
    Drain(Sender<()>),
}

#[derive(Clone)]
pub(super) struct NonBlockingLog {
    queue: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
}

impl NonBlockingLog {
    pub(super) fn start() -> Result<Self, Failure> {
        let (queue, messages) = mpsc::sync_channel(QUEUED_LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let log = Self {
            queue,
            dropped: Arc::clone(&dropped),
        };
        let write_lines = move || {
            // Ignore write errors, because standard error is the only place to report them.
            for message in messages {
                match message {
                    Message::Line(line) => drop(io::stderr().write_all(&line)),
                    Message::Drain(done) => _ = done.send(()),
                }
                if let count @ 1.. = dropped.swap(0, Ordering::Relaxed) {
                    let _ = writeln!(
                        io::stderr(),
                        "quorate: dropped {count} lines while the log was blocked"
                    );
                }
            }
        };
        let started = thread::Builder::new().spawn(write_lines);
        started.map_err(|error| Failure::Failed(format!("cannot start logging: {error}")))?;
        let writer = log.clone();
        tracing_subscriber::fmt()
            .with_env_filter("off,quorate_supervisor=info")
            .with_writer(move || writer.clone())
            .with_ansi(io::stderr().is_terminal())
            .with_target(false)
            .init();
        Ok(log)
    }

    pub(super) fn send(&self, line: Vec<u8>) {
        if self.queue.try_send(Message::Line(line)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn drain(&self) {
        let (done, is_done) = mpsc::channel();
        if self.queue.try_send(Message::Drain(done)).is_ok() {
            let _ = is_done.recv_timeout(DRAIN_TIMEOUT);
        }
    }
}

/// The tracing subscriber passes one whole line per `write` call, so each call queues one line.
impl Write for NonBlockingLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.send(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

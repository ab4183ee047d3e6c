//! Non-blocking logging. A thread writes to standard error; a full queue drops lines.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Sender, SyncSender, TrySendError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use quorate_types::text::escape_control_chars;

use crate::exit::Failure;

/// Enough for a burst, such as one line for each lease of an expiry.
const QUEUED_LINES_MAX: usize = 4_096;
/// How long the process waits for the last lines before it exits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(1);

static STARTED: OnceLock<NonBlockingLog> = OnceLock::new();

enum Message {
    Line(Vec<u8>),
    /// A last line, which may be empty. Acknowledged once it is written.
    Drain(String, Sender<()>),
}

/// The sending end of the queue.
#[derive(Clone)]
pub struct NonBlockingLog {
    queue: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
}

impl NonBlockingLog {
    /// The process's log, if it runs.
    pub fn if_started() -> Option<Self> {
        STARTED.get().cloned()
    }

    /// Starts the process's log, unless it runs. `json` selects the format of the line that counts dropped lines.
    pub fn start(json: bool) -> Result<Self, Failure> {
        if let Some(log) = Self::if_started() {
            return Ok(log);
        }
        let (queue, messages) = mpsc::sync_channel(QUEUED_LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let log = Self {
            queue,
            dropped: Arc::clone(&dropped),
        };
        let started = thread::Builder::new()
            .name("stderr".to_owned())
            .spawn(move || write_messages(messages, &dropped, json, io::stderr()));
        started.map_err(|error| Failure::Failed(format!("cannot start logging: {error}")))?;
        Ok(STARTED.get_or_init(|| log).clone())
    }

    /// Waits until the queued lines are written. Returns false if standard error stays blocked.
    pub fn drain(&self) -> bool {
        self.drain_with(String::new())
    }

    /// Writes the queued lines and the error, if any, and exits. The error goes through the queue, because
    /// writing to standard error directly could block forever.
    pub fn exit(&self, result: Result<u8, Failure>) -> ! {
        let (code, line) = match result {
            Ok(code) => (code, String::new()),
            Err(Failure::StdoutClosed) => (0, String::new()),
            Err(failure) => (
                failure.code(),
                format!("quorate: {}\n", escape_control_chars(&failure.to_string())),
            ),
        };
        self.drain_with(line);
        std::process::exit(code.into())
    }

    fn drain_with(&self, last_line: String) -> bool {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let (done, is_done) = mpsc::channel();
        let mut message = Message::Drain(last_line, done);
        while let Err(TrySendError::Full(unsent)) = self.queue.try_send(message) {
            if Instant::now() >= deadline {
                return false;
            }
            message = unsent;
            thread::sleep(RETRY_PAUSE);
        }
        is_done
            .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            .is_ok()
    }
}

/// Writes a line to standard error, through the queue if there is one. Unlike `eprintln!`, it never panics.
pub fn write_line(line: &str) {
    let line = format!("{line}\n");
    let _ = match NonBlockingLog::if_started() {
        Some(mut log) => log.write_all(line.as_bytes()),
        None => io::stderr().write_all(line.as_bytes()),
    };
}

/// Ignores write errors, because `output` is the only place to report them.
fn write_messages(
    messages: impl IntoIterator<Item = Message>,
    dropped: &AtomicU64,
    json: bool,
    mut output: impl Write,
) {
    for message in messages {
        if let count @ 1.. = dropped.swap(0, Ordering::Relaxed) {
            let _ = output.write_all(dropped_line(count, json).as_bytes());
        }
        match message {
            Message::Line(line) => drop(output.write_all(&line)),
            Message::Drain(line, done) => {
                let _ = output.write_all(line.as_bytes());
                let _ = done.send(());
                // Other threads log until the process has exited, and must not bury its error.
                if !line.is_empty() {
                    return;
                }
            }
        }
    }
}

fn dropped_line(count: u64, json: bool) -> String {
    let message = format!("dropped {count} lines while the log was blocked");
    if json {
        format!("{}\n", serde_json::json!({ "level": "WARN", "message": message }))
    } else {
        format!("quorate: {message}\n")
    }
}

/// The tracing subscriber passes one whole line per `write` call, so each call queues one line.
impl Write for NonBlockingLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Message::Line(line.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_stays_the_last_line() {
        let (done, is_done) = mpsc::channel();
        let messages = [
            Message::Drain(String::new(), done.clone()),
            Message::Line("before\n".into()),
            Message::Drain("error\n".into(), done),
            Message::Line("after\n".into()),
        ];
        let mut output = Vec::new();
        write_messages(messages, &AtomicU64::new(0), false, &mut output);
        assert_eq!(output, b"before\nerror\n");
        assert_eq!(is_done.iter().count(), 2);
    }
}

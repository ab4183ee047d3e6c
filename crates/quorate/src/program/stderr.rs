//! [`NonBlockingStderr`], the log's writer for a program with its own subscriber.

use std::io::{self, Write};

use quorate_process::log_queue::NonBlockingLog;

/// Writes to standard error from a thread of its own. While that is blocked, it queues 4,096 writes and drops the rest.
///
/// The replica's threads call your `tracing` subscriber, so a writer that waits for a full pipe stops the replica.
/// Pass this one to it: `tracing_subscriber::fmt().with_writer(NonBlockingStderr::default)`.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct NonBlockingStderr;

impl NonBlockingStderr {
    /// Waits up to five seconds until the queued lines are written. Call it before the process exits.
    pub fn drain() {
        if let Some(log) = NonBlockingLog::if_started() {
            log.drain();
        }
    }
}

impl Write for NonBlockingStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The line that counts dropped lines gets the format of the first line.
        let log = NonBlockingLog::start(line.starts_with(b"{"));
        log.map_err(|failure| io::Error::other(failure.to_string()))?
            .write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

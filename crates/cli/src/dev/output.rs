//! Writes standard output on its own thread, so that a blocked terminal or pipe blocks nothing else.
//!
//! Queued output is written in order. When the queue is full, new output is dropped: the next frame redraws
//! the whole screen anyway, and [`Output::write_line`] reports how many lines were lost.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

const QUEUED_LINES_MAX: usize = 1_024;
/// On the live screen, one frame waits while another is written.
const QUEUED_FRAMES_MAX: usize = 1;
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Output {
    sender: SyncSender<Vec<u8>>,
    done: Receiver<()>,
    closed: Arc<AtomicBool>,
    lost_lines: u64,
}

impl Output {
    pub(super) fn lines() -> Self {
        Self::new(QUEUED_LINES_MAX)
    }

    pub(super) fn frames() -> Self {
        Self::new(QUEUED_FRAMES_MAX)
    }

    fn new(queue: usize) -> Self {
        let (sender, receiver) = sync_channel::<Vec<u8>>(queue);
        let (finished, done) = sync_channel(1);
        let closed = Arc::new(AtomicBool::new(false));
        let writer_closed = Arc::clone(&closed);
        // The thread signals its exit through `done`. It is never joined, because a write may block forever.
        std::thread::spawn(move || {
            for piece in receiver {
                let mut stdout = std::io::stdout().lock();
                if stdout.write_all(&piece).and_then(|()| stdout.flush()).is_err() {
                    writer_closed.store(true, Ordering::Release);
                    break;
                }
            }
            // Sending fails if `Output::finish` has already timed out.
            let _ = finished.send(());
        });
        Self {
            sender,
            done,
            closed,
            lost_lines: 0,
        }
    }

    /// Whether a write has failed, as it does when the reader closes the pipe.
    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    pub(super) fn write_line(&mut self, line: &str) {
        let line = match self.lost_lines {
            0 => format!("{line}\n"),
            lost => format!("({lost} lines were dropped because the output was not being read)\n{line}\n"),
        };
        match self.sender.try_send(line.into_bytes()) {
            Ok(()) => self.lost_lines = 0,
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => self.lost_lines += 1,
        }
    }

    /// Queues a frame, or drops it if another is already waiting.
    pub(super) fn write_frame(&self, frame: Vec<u8>) {
        let _ = self.sender.try_send(frame);
    }

    /// Waits until the queue has been written.
    pub(super) fn finish(self) {
        let Self { sender, done, .. } = self;
        drop(sender);
        // If the output is blocked, give up; the thread ends with the process.
        let _ = done.recv_timeout(EXIT_FLUSH_TIMEOUT);
    }
}

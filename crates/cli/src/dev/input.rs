//! Reads the user's input on its own thread: key presses on a terminal, lines otherwise.
//!
//! Overlong lines are truncated. When the queue is full, key presses are dropped, and the line reader blocks.

use std::io::{ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crossterm::event::{Event as TerminalEvent, KeyEventKind};
use rustix::io::Errno;
use tokio::sync::mpsc;

use super::command::{self, Command};
use crate::inherited::fail_background_reads;

const QUEUE_CAPACITY: usize = 64;
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(100);
const LINE_BYTES_MAX: usize = 1_024;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum UserInput {
    Command(Command),
    /// A line that is not a command. Holds the error message.
    Invalid(String),
    Resized,
}

#[derive(Debug)]
pub(super) struct Input {
    receiver: mpsc::Receiver<UserInput>,
    /// The thread that reads key presses, and the flag that stops it.
    key_reader: Option<(JoinHandle<()>, Arc<AtomicBool>)>,
}

impl Input {
    pub(super) fn key_presses() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let should_stop = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&should_stop);
        let thread = std::thread::spawn(move || read_key_presses(&sender, &flag));
        Self {
            receiver,
            key_reader: Some((thread, should_stop)),
        }
    }

    /// Reads lines from standard input. End of file is not reported, so the cluster outlives a piped script.
    pub(super) fn lines() -> Self {
        fail_background_reads();
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        // The thread is never joined, because a read may block forever.
        std::thread::spawn(move || read_lines(&sender));
        Self {
            receiver,
            key_reader: None,
        }
    }

    /// Waits for the next input. Never returns after end of file. Cancel-safe.
    pub(super) async fn next(&mut self) -> UserInput {
        match self.receiver.recv().await {
            Some(input) => input,
            None => std::future::pending().await,
        }
    }

    /// Stops reading key presses, so that the terminal can be restored.
    pub(super) fn finish(self) {
        if let Some((thread, should_stop)) = self.key_reader {
            should_stop.store(true, Ordering::Release);
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

fn read_key_presses(sender: &mpsc::Sender<UserInput>, should_stop: &AtomicBool) {
    while !should_stop.load(Ordering::Acquire) {
        let input = match crossterm::event::poll(STOP_CHECK_INTERVAL) {
            Ok(false) => continue,
            Ok(true) => match crossterm::event::read() {
                Ok(TerminalEvent::Key(key)) if key.kind != KeyEventKind::Release => {
                    command::parse_key(key.code, key.modifiers).map(UserInput::Command)
                }
                Ok(TerminalEvent::Resize(..)) => Some(UserInput::Resized),
                Ok(_) => None,
                Err(_) => return,
            },
            Err(_) => return,
        };
        if let Some(input) = input {
            // Drop the key press if the queue is full.
            let _ = sender.try_send(input);
        }
    }
}

fn read_lines(sender: &mpsc::Sender<UserInput>) {
    let mut lines = LineSplitter::default();
    let mut bytes = [0; 4_096];
    loop {
        let read = match std::io::stdin().read(&mut bytes) {
            Ok(read) => read,
            Err(error) if is_temporary(&error) => {
                std::thread::sleep(READ_RETRY_INTERVAL);
                continue;
            }
            Err(_) => return,
        };
        let complete = if read == 0 {
            lines.finish()
        } else {
            lines.push(&bytes[..read])
        };
        for line in complete {
            let input = match command::parse_line(&line) {
                Ok(None) => continue,
                Ok(Some(command)) => UserInput::Command(command),
                Err(help) => UserInput::Invalid(help),
            };
            if sender.blocking_send(input).is_err() {
                return;
            }
        }
        if read == 0 {
            return;
        }
    }
}

/// A read of the terminal fails with `EIO` while this process is in the background, until the user types `fg`.
fn is_temporary(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock)
        || Errno::from_io_error(error) == Some(Errno::IO)
}

#[derive(Debug, Default)]
struct LineSplitter {
    partial: Vec<u8>,
}

impl LineSplitter {
    fn push(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut complete = Vec::new();
        for byte in bytes {
            if *byte == b'\n' {
                complete.push(String::from_utf8_lossy(&self.partial).into_owned());
                self.partial.clear();
            } else if self.partial.len() < LINE_BYTES_MAX {
                self.partial.push(*byte);
            }
        }
        complete
    }

    /// At end of file, returns the last line even though no newline ends it.
    fn finish(&mut self) -> Vec<String> {
        self.push(b"\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_stream_is_split_into_lines() {
        let mut unterminated = LineSplitter::default();
        assert!(unterminated.push(b"quit").is_empty());
        assert_eq!(unterminated.finish(), ["quit"]);

        let mut lines = LineSplitter::default();
        assert_eq!(lines.push(b"kill a\npau"), ["kill a"]);
        assert_eq!(lines.push(b"se b\n\n\xff\n"), ["pause b", "", "\u{fffd}"]);
        let long = vec![b'x'; 5_000];
        assert!(lines.push(&long).is_empty());
        assert_eq!(lines.push(b"\n"), ["x".repeat(LINE_BYTES_MAX)]);
    }
}

//! Progress messages on standard error, which is the container's log.

use quorate_types::text::plain;

pub(crate) fn note(line: &str) {
    eprintln!("quorate: {}", plain(line));
}

/// A log that does not repeat its last line.
#[derive(Default)]
pub(crate) struct Log(String);

impl Log {
    pub(crate) fn report(&mut self, line: String) {
        if line != self.0 {
            note(&line);
            self.0 = line;
        }
    }
}

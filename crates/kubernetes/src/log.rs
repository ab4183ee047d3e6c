//! Progress messages on standard error, which is the container's log.

use quorate_types::text::escape_control_chars;

pub(crate) fn log_line(line: &str) {
    eprintln!("quorate: {}", escape_control_chars(line));
}

/// A log that does not repeat its last line.
#[derive(Default)]
pub(crate) struct DedupLog(String);

impl DedupLog {
    pub(crate) fn report(&mut self, line: String) {
        if line != self.0 {
            log_line(&line);
            self.0 = line;
        }
    }
}

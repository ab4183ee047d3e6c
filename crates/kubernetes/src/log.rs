//! Progress messages for the container's log.

use std::sync::OnceLock;

static LOG: OnceLock<fn(&str)> = OnceLock::new();

/// Sets the function that receives each progress message. It must not block.
pub fn set_log(write: fn(&str)) {
    LOG.get_or_init(|| write);
}

pub(crate) fn log_line(line: &str) {
    if let Some(write) = LOG.get() {
        write(line);
    }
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

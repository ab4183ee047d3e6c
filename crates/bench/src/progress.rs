//! Progress messages of a running benchmark.

use std::cell::Cell;
use std::sync::Arc;

/// A callback that receives each progress line. The lines are for people, and are not part of the result.
pub type Progress = Arc<dyn Fn(String) + Send + Sync>;

/// Reports the progress of a long task after each tenth of it.
pub(crate) struct ProgressMeter<'a> {
    progress: &'a Progress,
    task_name: &'static str,
    total: u64,
    reported_tenths: Cell<u64>,
}

impl<'a> ProgressMeter<'a> {
    pub(crate) fn new(progress: &'a Progress, task_name: &'static str, total: u64) -> Self {
        Self {
            progress,
            task_name,
            total,
            reported_tenths: Cell::new(0),
        }
    }

    pub(crate) fn update(&self, done: u64) {
        let tenths = (done * 10).checked_div(self.total).unwrap_or(10);
        if tenths > self.reported_tenths.replace(tenths) {
            (self.progress)(format!("{}: {done} of {}", self.task_name, self.total));
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn each_tenth_is_reported_once() {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&lines);
        let progress: Progress = Arc::new(move |line| sink.lock().push(line));
        let meter = ProgressMeter::new(&progress, "loading", 1_000);
        (1..=1_000).for_each(|done| meter.update(done));
        let lines = lines.lock();
        assert_eq!(lines.len(), 10);
        assert_eq!(lines[0], "loading: 100 of 1000");
        assert_eq!(lines[9], "loading: 1000 of 1000");
    }
}

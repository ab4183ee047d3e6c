//! Reads the resident memory and the context switches of processes from their `status` files in `/proc`.

use std::collections::HashMap;
use std::path::PathBuf;

/// The resident memory of a process, including mapped files, or `None` if it has exited.
pub(crate) fn resident_bytes(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(field(&status, "VmRSS:")? * 1_024)
}

/// The voluntary and involuntary context switches so far, by each thread's directory in `/proc`.
pub(crate) struct ContextSwitches(HashMap<PathBuf, u64>);

impl ContextSwitches {
    pub(crate) fn read(pids: &[u32]) -> Self {
        let directories = pids
            .iter()
            .filter_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task")).ok());
        let threads = directories.flatten().filter_map(|entry| {
            let thread = entry.ok()?.path();
            let status = std::fs::read_to_string(thread.join("status")).ok()?;
            let voluntary = field(&status, "voluntary_ctxt_switches:")?;
            Some((thread, voluntary + field(&status, "nonvoluntary_ctxt_switches:")?))
        });
        Self(threads.collect())
    }

    /// The switches since `earlier`, of the threads that still exist.
    ///
    /// `/proc` drops the count of a thread when it exits. Subtracting two totals would therefore also subtract
    /// all that such a thread did before `earlier`, so this subtracts thread by thread.
    pub(crate) fn since(&self, earlier: &Self) -> u64 {
        let before = |thread| earlier.0.get(thread).copied().unwrap_or(0);
        self.0
            .iter()
            .map(|(thread, count)| count.saturating_sub(before(thread)))
            .sum()
    }
}

fn field(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_threads_count_fully_and_exited_threads_subtract_nothing() {
        let earlier = ContextSwitches([("running".into(), 10), ("exited".into(), 900)].into());
        let later = ContextSwitches([("running".into(), 15), ("new".into(), 2)].into());
        assert_eq!(later.since(&earlier), 7);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_process_has_memory_and_context_switches() {
        let pid = std::process::id();
        std::thread::sleep(std::time::Duration::from_millis(10));
        assert!(ContextSwitches::read(&[pid]).since(&ContextSwitches::read(&[])) > 0);
        assert!(resident_bytes(pid) > Some(0));
        assert_eq!(resident_bytes(u32::MAX), None);
    }
}

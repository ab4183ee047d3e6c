//! Thread priorities, which decide what runs first when CPU is scarce.

use std::io;

use rustix::process::{getpriority_process, setpriority_process};

/// Added to the nice value. Under contention, the thread then gets about a third of the normal CPU share.
const NICE_INCREMENT: i32 = 5;
const NICE_MAX: i32 = 19;

/// Permanently lowers the priority of this thread, so that consensus runs first. Does nothing outside Linux,
/// where it would affect the whole process. After an error, the thread keeps its priority.
pub fn lower_thread_priority() -> io::Result<()> {
    if cfg!(target_os = "linux") {
        let nice = getpriority_process(None)?;
        setpriority_process(None, (nice + NICE_INCREMENT).min(NICE_MAX))?;
    }
    Ok(())
}

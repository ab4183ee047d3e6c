//! Reads statistics of the machine and its processes: load, memory, processor time and file systems.
//!
//! A value that cannot be read is reported as unknown or zero. Nothing here fails a benchmark.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, sleep};

/// In-memory file systems. fsync is free on them, so results mean little.
const MEMORY_FILE_SYSTEMS: &[&str] = &["tmpfs", "ramfs"];

/// The one-minute load average.
#[must_use]
pub fn load_average() -> Option<f64> {
    first_number(&std::fs::read_to_string("/proc/loadavg").ok()?)
}

fn first_number(text: &str) -> Option<f64> {
    text.split_whitespace().next()?.parse().ok()
}

/// Cores that this process may use; 0 when unknown.
#[must_use]
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(0, usize::from)
}

/// Milliseconds since 1970.
#[must_use]
pub fn unix_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn resident_mb(pid: u32) -> Option<u64> {
    Some(resident_bytes(pid)? >> 20)
}

pub(crate) fn resident_bytes(pid: u32) -> Option<u64> {
    status_bytes(pid, "VmRSS:")
}

/// The highest resident memory of a process so far, in bytes.
#[must_use]
pub fn peak_resident_bytes(pid: u32) -> Option<u64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, field: &str) -> Option<u64> {
    parse_bytes(
        &std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?,
        field,
    )
}

fn parse_bytes(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1_024)
}

/// The user and system time so far of all threads of a process, even exited ones, with a resolution of 10 ms.
/// It excludes child processes and kernel threads.
#[must_use]
pub fn cpu_time(pid: u32) -> Option<Duration> {
    parse_cpu_time(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

fn parse_cpu_time(stat: &str) -> Option<Duration> {
    // The second field is a name, which may have spaces in it.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut times = fields.split_whitespace().skip(11);
    let mut next = || times.next()?.parse::<u64>().ok();
    let ticks = next()? + next()?;
    // Linux reports hundredths of a second here, regardless of the kernel's tick rate.
    Some(Duration::from_millis(10 * ticks))
}

/// Measures over `time` how many cores each process keeps busy.
pub(crate) async fn busy_cores(pids: &[u32], time: Duration) -> Vec<f64> {
    let cpu_times = || -> Vec<Duration> {
        let times = pids.iter().map(|pid| cpu_time(*pid).unwrap_or_default());
        times.collect()
    };
    let (started, before) = (Instant::now(), cpu_times());
    sleep(time).await;
    let (after, elapsed) = (cpu_times(), started.elapsed());
    let each = before.iter().zip(&after);
    each.map(|(before, after)| after.saturating_sub(*before).as_secs_f64() / elapsed.as_secs_f64())
        .collect()
}

/// The kind of file system that holds `directory`.
#[must_use]
pub fn file_system(directory: &Path) -> Option<String> {
    let directory = directory.canonicalize().ok()?;
    file_system_of(&std::fs::read_to_string("/proc/self/mounts").ok()?, &directory)
}

pub(crate) fn is_in_memory(file_system: &str) -> bool {
    MEMORY_FILE_SYSTEMS.contains(&file_system)
}

fn file_system_of(mounts: &str, directory: &Path) -> Option<String> {
    let fields = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?, fields.next()?))
    });
    let containing = fields.filter(|(point, _)| directory.starts_with(point));
    // The longest mount point wins. Of two mounts at the same point, the later one wins.
    let (_, kind) = containing.max_by_key(|(point, _)| point.len())?;
    Some(kind.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        assert_eq!(first_number("0.52 0.58 0.59 1/467 12345\n"), Some(0.52));
        assert_eq!(first_number(""), None);
        assert_eq!(
            parse_bytes("Name:\tx\nVmHWM:\t 9 kB\nVmRSS:\t 1050624 kB\n", "VmRSS:"),
            Some(1_050_624 << 10)
        );
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 9 0 0 0 120 34 0 0 20 0 3 0 99 1 2 3";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1_540)));
        assert_eq!(parse_cpu_time("7 (a"), None);
        assert_eq!(
            parse_cpu_time("7 (etcd) S 1 7 7 0 -1 4194560 100 0 0 0 250"),
            None
        );
        assert_eq!(parse_bytes("Name:\tx\n", "VmRSS:"), None);
    }

    #[test]
    fn file_system_is_taken_from_the_innermost_mount() {
        let mounts = "/dev/a / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/b /tmp/disk xfs rw 0 0\n";
        for (directory, want) in [
            ("/home", "ext4"),
            ("/tmp", "tmpfs"),
            ("/tmp/x", "tmpfs"),
            ("/tmp/disk/x", "xfs"),
        ] {
            assert_eq!(
                file_system_of(mounts, Path::new(directory)).as_deref(),
                Some(want),
                "{directory}"
            );
        }
        assert_eq!(file_system_of("", Path::new("/")), None);
    }
}

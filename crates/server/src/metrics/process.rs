//! The standard `process_*` metrics, from Linux's `/proc`.

use std::fs;

use quorate_host::open_files_max;

use super::family::Family;

/// `USER_HZ`, which is the same on every architecture that Quorate runs on.
const TICKS_PER_SECOND: f64 = 100.0;

/// Omits the metrics that cannot be read.
pub(super) fn families() -> Vec<Family> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
    let seconds = |number| Some(stat_field(&stat, number)? / TICKS_PER_SECOND);
    let bytes = |key| Some(number_after(&status, key)? * 1024.0);
    let cpu = seconds(14).zip(seconds(15)).map(|(user, system)| user + system);
    let boot = number_after(&read("/proc/stat"), "btime");
    let open_files = fs::read_dir("/proc/self/fd").ok().map(Iterator::count);
    let gauges = [
        (
            "process_start_time_seconds",
            "Start time of the process since the Unix epoch",
            boot.zip(seconds(22)).map(|(boot, after)| boot + after),
        ),
        (
            "process_resident_memory_bytes",
            "Resident memory",
            bytes("VmRSS:"),
        ),
        ("process_virtual_memory_bytes", "Virtual memory", bytes("VmSize:")),
        (
            "process_threads",
            "Number of threads",
            number_after(&status, "Threads:"),
        ),
        (
            "process_open_fds",
            "Number of open file descriptors",
            open_files.map(|files| files as f64),
        ),
        (
            "process_max_fds",
            "Limit on open file descriptors",
            Some(open_files_max() as f64),
        ),
    ];
    let cpu = cpu.map(|cpu| Family::counter("process_cpu_seconds", "User and system CPU time", cpu));
    let gauges = gauges.map(|(name, help, value)| Some(Family::gauge(name, help, value?)));
    gauges.into_iter().chain([cpu]).flatten().collect()
}

/// Parses a field, numbered as in proc(5). Skips past field 2, the command name, which may contain spaces.
fn stat_field(stat: &str, number: usize) -> Option<f64> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(number - 3)?.parse().ok()
}

fn number_after(text: &str, key: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_whatever_the_command_is_called() {
        let stat = "1 (a) b (c) S 4 5 6 7 8 9 10 11 12 13 14 15";
        assert_eq!((stat_field(stat, 14), stat_field(stat, 22)), (Some(14.0), None));
        assert_eq!(number_after("Name:\tx\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12.0));
    }
}

//! The memory limit and the memory use of this process.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path};
use std::sync::atomic::{AtomicU64, Ordering};

const CONTROL_GROUPS: &str = "/sys/fs/cgroup";
/// Each file, with the text before its limit. Above the second the kernel throttles a process, and a replica stalls.
const V2_LIMITS: [(&str, &str); 2] = [("memory.max", ""), ("memory.high", "")];
const V2_HARD_LIMITS: &[(&str, &str)] = &[V2_LIMITS[0]];
/// The second includes the ancestors that a container cannot see.
const V1_LIMITS: [(&str, &str); 2] = [
    ("memory.limit_in_bytes", ""),
    ("memory.stat", "hierarchical_memory_limit "),
];

/// The bytes of memory that the process may use: the limit of its container or service, or else the machine's
/// physical memory.
#[must_use]
pub fn memory_limit_bytes() -> u64 {
    static LAST_KNOWN: AtomicU64 = AtomicU64::new(u64::MAX);
    // A lack of file descriptors must not lift the limit, which would clear the memory alarm.
    if let Ok(limit) = own_limit(&V2_LIMITS) {
        LAST_KNOWN.store(limit.unwrap_or(u64::MAX), Ordering::Relaxed);
    }
    LAST_KNOWN.load(Ordering::Relaxed).min(physical_memory_bytes())
}

/// Like [`memory_limit_bytes`], but without the limit at which the kernel only throttles the process.
#[must_use]
pub fn hard_memory_limit_bytes() -> u64 {
    let limit = own_limit(V2_HARD_LIMITS).ok().flatten();
    limit.unwrap_or(u64::MAX).min(physical_memory_bytes())
}

fn own_limit(v2_files: &[(&str, &str)]) -> io::Result<Option<u64>> {
    let groups = read_if_present(Path::new("/proc/self/cgroup"))?;
    cgroup_limit(Path::new(CONTROL_GROUPS), &groups, v2_files)
}

/// Measures the anonymous memory of this process. The page cache does not count, because the kernel reclaims it.
#[derive(Debug)]
pub struct ResidentMemory(Option<File>);

impl ResidentMemory {
    /// The file stays open, so that measuring works when no descriptors are left.
    #[must_use]
    pub fn open() -> Self {
        Self(File::open("/proc/self/statm").ok())
    }

    /// `None` on a system without `/proc`.
    #[must_use]
    pub fn bytes(&self) -> Option<u64> {
        let mut text = [0; 160];
        let length = self.0.as_ref()?.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..length])
            .ok()?
            .split(' ')
            .map(str::parse::<u64>);
        let (resident, of_files) = (pages.nth(1)?.ok()?, pages.next()?.ok()?);
        Some(resident.saturating_sub(of_files) * sysconf(libc::_SC_PAGESIZE))
    }
}

fn physical_memory_bytes() -> u64 {
    sysconf(libc::_SC_PHYS_PAGES).saturating_mul(sysconf(libc::_SC_PAGESIZE))
}

#[allow(unsafe_code, reason = "rustix reports the size of memory only on Linux")]
fn sysconf(name: libc::c_int) -> u64 {
    // SAFETY: sysconf takes no pointers and has no preconditions.
    u64::try_from(unsafe { libc::sysconf(name) }).unwrap_or(0)
}

/// The lowest memory limit of the cgroups that `/proc/self/cgroup` lists, and of their ancestors. Supports
/// cgroup v1 and v2.
fn cgroup_limit(root: &Path, groups: &str, v2_files: &[(&str, &str)]) -> io::Result<Option<u64>> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let (root, files) = match controllers {
            "" => (root.to_owned(), v2_files),
            _ if controllers.split(',').any(|name| name == "memory") => (root.join("memory"), &V1_LIMITS[..]),
            _ => continue,
        };
        // In a container, the path may be the host's and not exist here. Then only the root's limit is found.
        let path = Path::new(path).strip_prefix("/").unwrap_or(Path::new(""));
        if !path.components().all(|part| matches!(part, Component::Normal(_))) {
            continue;
        }
        for group in path.ancestors() {
            for (file, prefix) in files {
                let text = read_if_present(&root.join(group).join(file))?;
                limits.extend(
                    text.lines()
                        .find_map(|line| line.strip_prefix(prefix)?.parse::<u64>().ok()),
                );
            }
        }
    }
    Ok(limits.into_iter().min())
}

/// A file that is missing or hidden from this process counts as empty.
fn read_if_present(path: &Path) -> io::Result<String> {
    fs::read_to_string(path).or_else(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => Ok(String::new()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_cgroup_and_its_ancestors_applies() {
        let root = std::env::temp_dir().join(format!("quorate-memory-{}", std::process::id()));
        let write = |file: &str, text: &str| {
            let file = root.join(file);
            fs::create_dir_all(file.parent().expect("in a directory")).expect("mkdir");
            fs::write(file, text).expect("written");
        };
        write("system.slice/memory.max", "max\n");
        write("system.slice/quorate.service/memory.max", "3000\n");
        write("pods/memory.max", "2000\n");
        write("pods/one/memory.max", "5000\n");
        write("odd/memory.max", "-1\n");
        write("memory/docker/memory.limit_in_bytes", "700\n");
        write("pods/throttled/memory.high", "1500\n");
        write("memory/pod/memory.stat", "rss 1\nhierarchical_memory_limit 600\n");
        write("unreadable/memory.max/file", "");
        cgroup_limit(&root, "0::/unreadable\n", &V2_LIMITS)
            .expect_err("the limit is unknown, and not absent");
        let cases = [
            ("systemd's MemoryHigh", "0::/pods/throttled\n", Some(1_500)),
            ("a hidden ancestor in v1", "9:memory:/pod\n", Some(600)),
            (
                "a systemd service",
                "0::/system.slice/quorate.service\n",
                Some(3_000),
            ),
            ("a cgroup without a limit", "0::/system.slice\n", None),
            ("the parent has a lower limit", "0::/pods/one\n", Some(2_000)),
            ("a cgroup that is not mounted", "0::/kubepods/pod7/c1\n", None),
            ("an invalid limit", "0::/odd\n", None),
            (
                "cgroup v1",
                "4:cpu,cpuacct:/pods\n9:memory:/docker/c1\n",
                Some(700),
            ),
            ("a path outside the root", "0::/../pods\n", None),
            ("an empty cgroup list", "", None),
            ("a malformed cgroup list", "\n:\n::\nabc", None),
        ];
        for (name, groups, want) in cases {
            assert_eq!(
                cgroup_limit(&root, groups, &V2_LIMITS).expect(name),
                want,
                "{name}"
            );
        }
        let hard = |groups| cgroup_limit(&root, groups, V2_HARD_LIMITS).expect("readable");
        assert_eq!(hard("0::/pods/throttled\n"), hard("0::/pods\n"));
        fs::remove_dir_all(&root).expect("removed");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn physical_memory_is_what_the_kernel_reports() {
        let info = rustix::system::sysinfo();
        assert_eq!(physical_memory_bytes(), u64::from(info.mem_unit) * info.totalram);
    }

    #[test]
    fn the_memory_limit_is_plausible() {
        assert!(memory_limit_bytes() > 1 << 20);
    }
}

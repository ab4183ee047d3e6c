//! The memory limit and the memory use of this process.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Component, Path};

const CONTROL_GROUPS: &str = "/sys/fs/cgroup";

/// The bytes of memory that the process may use: the limit of its container or service, or else the machine's
/// physical memory.
#[must_use]
pub fn memory_limit_bytes() -> u64 {
    let machine = physical_memory_bytes();
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    match cgroup_limit(Path::new(CONTROL_GROUPS), &groups) {
        Some(limit) => limit.min(machine),
        None => machine,
    }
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
fn cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let limits = groups.lines().flat_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ => (root.join("memory"), "memory.limit_in_bytes"),
        };
        let has_memory_controller =
            controllers.is_empty() || controllers.split(',').any(|name| name == "memory");
        // In a container, the path may be the host's and not exist here. Then only the root's limit is found.
        let path = Path::new(path).strip_prefix("/").unwrap_or(Path::new(""));
        let is_below_root = path.components().all(|part| matches!(part, Component::Normal(_)));
        let ancestors = path
            .ancestors()
            .filter(move |_| has_memory_controller && is_below_root);
        let limits = ancestors.map(|group| {
            fs::read_to_string(root.join(group).join(file))
                .ok()?
                .trim()
                .parse()
                .ok()
        });
        limits.flatten().collect::<Vec<u64>>()
    });
    limits.min()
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
        let cases = [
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
            assert_eq!(cgroup_limit(&root, groups), want, "{name}");
        }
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

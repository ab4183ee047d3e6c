//! A cgroup for the supervised program, which its processes cannot leave by starting a session or changing
//! their user.
//!
//! The watchdog (the process that starts and stops the program) enters the cgroup, starts the program there,
//! and leaves the cgroup again. A cleanup shell outside the cgroup waits until the watchdog has ended, and
//! then kills and removes the cgroup. If that shell was killed too, the next watchdog cleans up.

use std::fs::{self, File, OpenOptions};
use std::io::{self, PipeWriter};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::clock::BootTime;
use super::command;
use super::process::{Children, set_new_session};

const THIS_PROCESS: &str = "0";
const NAME_PREFIX: &str = "quorate-program-";
const CLEANUP_SCRIPT: &str = r#"trap '' HUP INT QUIT TERM USR1 USR2; read -r _; echo 1 >"$CGROUP/cgroup.kill"
for delay in 0.01 0.1 1 1; do [ -d "$CGROUP" ] && ! rmdir "$CGROUP" || exit; sleep $delay; done"#;
/// Creation is retried, because another watchdog can remove a new cgroup that is not locked yet.
const CREATE_ATTEMPTS: usize = 3;

#[derive(Debug)]
pub(super) struct Cgroup {
    parent: PathBuf,
    path: PathBuf,
    is_inside: bool,
    /// Shows other watchdogs that the cgroup is in use.
    _lock: File,
    /// Closing this pipe makes the cleanup shell kill the cgroup.
    _cleanup_pipe: PipeWriter,
}

impl Cgroup {
    /// Creates a cgroup below this process's own, and enters it.
    pub(super) fn create(children: &Children) -> io::Result<Self> {
        let parent = own_cgroup()?;
        remove_abandoned(&parent);
        let mut created = create_locked(&parent);
        for _ in 1..CREATE_ATTEMPTS {
            created = created.or_else(|_| create_locked(&parent));
        }
        let (path, lock) = created?;
        let cleanup_pipe =
            start_cleanup_shell(&path, children).inspect_err(|_| drop(fs::remove_dir(&path)))?;
        let mut cgroup = Self {
            parent,
            path,
            is_inside: false,
            _lock: lock,
            _cleanup_pipe: cleanup_pipe,
        };
        cgroup.enter()?;
        Ok(cgroup)
    }

    pub(super) fn enter(&mut self) -> io::Result<()> {
        if !self.is_inside {
            write(&self.path.join("cgroup.procs"), THIS_PROCESS)?;
            self.is_inside = true;
        }
        Ok(())
    }

    pub(super) fn leave(&mut self) -> io::Result<()> {
        if self.is_inside {
            write(&self.parent.join("cgroup.procs"), THIS_PROCESS)?;
            self.is_inside = false;
        }
        Ok(())
    }

    /// Kills the cgroup's processes, even those that this process may not signal. Errors are ignored, because
    /// the caller also kills its descendants one by one.
    pub(super) fn kill(&mut self) {
        if self.leave().is_ok() {
            let _ = write(&self.path.join("cgroup.kill"), "1");
        }
    }
}

fn own_cgroup() -> io::Result<PathBuf> {
    let cgroups = fs::read_to_string("/proc/self/cgroup")?;
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    locate(&cgroups, &mounts).ok_or_else(|| io::Error::other("cgroup v2 is not mounted"))
}

fn locate(cgroups: &str, mounts: &str) -> Option<PathBuf> {
    let own = Path::new(cgroups.lines().find_map(|line| line.strip_prefix("0::"))?);
    // A later mount can hide an earlier one.
    let mut mounts = mounts.lines().rev().filter(|line| line.contains(" - cgroup2 "));
    mounts.find_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (root, mount_point) = (fields.next()?, fields.next()?);
        Some(Path::new(mount_point).join(own.strip_prefix(root).ok()?))
    })
}

fn create_locked(parent: &Path) -> io::Result<(PathBuf, File)> {
    // The name uses the time, because a process id would not be unique among PID namespaces.
    let path = parent.join(format!("{NAME_PREFIX}{}", BootTime::now().as_nanos()));
    fs::create_dir(&path).map_err(with_path(parent))?;
    let lock = File::open(&path)?;
    lock.try_lock().map_err(io::Error::other)?;
    if !path.join("cgroup.kill").exists() {
        let _ = fs::remove_dir(&path);
        return Err(io::Error::other("killing a cgroup needs Linux 5.14"));
    }
    Ok((path, lock))
}

/// Kills the programs of dead watchdogs. A cgroup that is not empty yet is removed the next time.
fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(NAME_PREFIX)
            && let Ok(lock) = File::open(entry.path())
            && lock.try_lock().is_ok()
        {
            let _ = write(&entry.path().join("cgroup.kill"), "1");
            let _ = fs::remove_dir(entry.path());
        }
    }
}

fn start_cleanup_shell(path: &Path, children: &Children) -> io::Result<PipeWriter> {
    let (reader, writer) = io::pipe()?;
    let mut shell = command::without_credentials("/bin/sh");
    shell
        .args(["-c", r#"eval "$GUARD""#])
        .env("GUARD", CLEANUP_SCRIPT)
        .env("CGROUP", path)
        .current_dir("/")
        .stdin(reader)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    set_new_session(&mut shell, Vec::new());
    children
        .spawn(&mut shell)
        .map_err(with_path(Path::new("/bin/sh")))?;
    children.exclude_current_children_from_kill()?;
    Ok(writer)
}

fn write(file: &Path, text: &str) -> io::Result<()> {
    let opened = OpenOptions::new().write(true).open(file);
    let written = opened.and_then(|mut file| io::Write::write_all(&mut file, text.as_bytes()));
    written.map_err(with_path(file))
}

fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cgroup_is_found_below_the_root_of_its_mount() {
        let cases = [
            (
                "0::/a/b",
                "/ /sys/fs/cgroup rw - cgroup2 cgroup2 rw",
                Some("/sys/fs/cgroup/a/b"),
            ),
            (
                "1:cpu:/x\n0::/a/b",
                "/a /unified rw - cgroup2 none rw",
                Some("/unified/b"),
            ),
            ("0::/a/b", "/c /sys/fs/cgroup rw - cgroup2 none rw", None),
            ("0::/", "/ /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu", None),
        ];
        for (cgroups, mount, expected) in cases {
            let found = locate(cgroups, &format!("30 24 0:26 {mount}"));
            assert_eq!(found, expected.map(PathBuf::from), "{mount}");
        }
    }
}

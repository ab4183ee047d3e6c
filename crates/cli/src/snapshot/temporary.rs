//! Writes a file under a temporary name and then renames it, so that it is either complete and durable, or absent.
//!
//! The name is `NAME.SCOPE-PID-RANDOM.tmp`, so that commands on several hosts can share a directory, and can tell
//! a file that is being written from one that a killed command has left. A lock could not tell that: some network
//! file systems keep locks on each host, and on others a lock prevents the file from being read back.

use std::ffi::OsString;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use tempfile::TempPath;

use crate::exit::Failure;

/// A writer that cannot be seen from here counts as killed when its file has not changed for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(30 * 60);
const SUFFIX: &str = ".tmp";

/// Equal for processes that see the same process ids: those of one host, boot and container.
static SCOPE: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    rustix::system::uname().nodename().hash(&mut hasher);
    fs::read("/proc/sys/kernel/random/boot_id").ok().hash(&mut hasher);
    fs::read_link("/proc/self/ns/pid").ok().hash(&mut hasher);
    format!("{:08x}", hasher.finish() >> 32)
});

/// A file next to the target, removed on drop unless it was renamed.
pub(super) struct TempFile(TempPath);

impl TempFile {
    /// Creates the file with mode 0600, after it has removed what killed commands left for the same target.
    pub(super) fn create(target: &Path) -> io::Result<(Self, File)> {
        let (directory, name) = (directory_of(target), target.file_name().unwrap_or_default());
        remove_abandoned(directory, |other| name == other);
        let mut prefix = OsString::from(name);
        prefix.push(format!(".{}-{}-", *SCOPE, std::process::id()));
        let mut builder = tempfile::Builder::new();
        let created = builder.prefix(&prefix).suffix(SUFFIX).tempfile_in(directory)?;
        let (file, path) = created.into_parts();
        Ok((Self(path), file))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Renames the file to `target`, and syncs the directory. Unless `replace` is set, an existing file stays, and
    /// the error is `AlreadyExists`.
    pub(super) fn persist(&self, target: &Path, replace: bool) -> io::Result<()> {
        if replace {
            fs::rename(self.path(), target)?;
        } else {
            rename_new(self.path(), target)?;
        }
        File::open(directory_of(target))?.sync_all()
    }
}

fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    // Unlike a rename, a link never replaces a file.
    match fs::hard_link(from, to) {
        Ok(()) => fs::remove_file(from),
        Err(_) if to.symlink_metadata().is_ok() => Err(io::ErrorKind::AlreadyExists.into()),
        // Some file systems have no links.
        Err(_) => fs::rename(from, to),
    }
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Removes the files that killed commands have left for the selected targets. A failure only costs space.
pub(super) fn remove_abandoned(directory: &Path, is_target: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if let Some((target, scope, writer)) = entry.file_name().to_str().and_then(parse_name)
            && is_target(target)
            && (scope == *SCOPE && test_kill_process(writer) == Err(Errno::SRCH) || is_stale(&entry.path()))
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The target, the scope and the writer of a temporary file.
fn parse_name(name: &str) -> Option<(&str, &str, Pid)> {
    let (target, writer) = name.strip_suffix(SUFFIX)?.rsplit_once('.')?;
    let (scope, rest) = writer.split_once('-')?;
    let (pid, _random) = rest.split_once('-')?;
    let pid = Pid::from_raw(pid.parse().ok()?)?;
    (scope.len() == SCOPE.len()).then_some((target, scope, pid))
}

fn is_stale(path: &Path) -> bool {
    let modified = path.symlink_metadata().and_then(|found| found.modified());
    modified.is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age > ABANDONED_AFTER))
}

pub(super) fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot {what} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::Command;
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn two_writers_of_one_target_do_not_disturb_each_other() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("a.snap");
        let [first, second] = ["first", "second"].map(|text| {
            let (temporary, mut file) = TempFile::create(&target).unwrap();
            file.write_all(text.as_bytes()).unwrap();
            temporary
        });
        first.persist(&target, false).unwrap();
        drop(first);
        let error = second.persist(&target, false).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&target).unwrap(), "first");
        second.persist(&target, true).unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), "second");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn only_the_files_of_killed_writers_are_removed() {
        let mut exited = Command::new("true").spawn().unwrap();
        exited.wait().unwrap();
        let (scope, dead, alive) = (&*SCOPE, exited.id(), std::process::id());
        let (now, old) = (SystemTime::now(), SystemTime::now() - 2 * ABANDONED_AFTER);
        for (name, modified, is_removed) in [
            (format!("a.snap.{scope}-{dead}-x.tmp"), now, true),
            (format!("a.snap.{scope}-{alive}-x.tmp"), now, false),
            (format!("a.snap.faraway0-{dead}-x.tmp"), now, false),
            (format!("a.snap.faraway0-{alive}-x.tmp"), old, true),
            (format!("b.snap.{scope}-{dead}-x.tmp"), old, false),
            ("a.snap.2026-12-24.tmp".to_owned(), old, false),
            ("a.snap.tmp".to_owned(), old, false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join(&name);
            File::create(&path).unwrap().set_modified(modified).unwrap();
            TempFile::create(&directory.path().join("a.snap")).unwrap();
            assert_eq!(!path.exists(), is_removed, "{name}");
        }
    }
}

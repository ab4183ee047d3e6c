//! Keeps etcd from starting in a directory in which a replica has written. etcd would serve its old data there,
//! or none, and a package update can bring its program back at any time.
//!
//! etcd needs `member` to be a directory, so a plain file takes that name. This happens right before the first
//! write, because until then the operator can return to etcd without a loss.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::directory::sync_directory;
use super::etcd_data::{DATABASE, fail_if_in_use};
use super::permissions;

const MEMBER: &str = "member";
const MEMBER_TMP: &str = "member.tmp";
const KEPT: &str = "member.before-quorate";
const TEXT: &str = "Quorate has written in this directory. Keep this file: it prevents etcd from starting here, \
    without those writes.\nTo move back to etcd, see docs/etcd/migration.md.\n";

/// A fence that may still have to be placed.
pub(super) struct EtcdFence {
    root: PathBuf,
}

/// Whether this entry of a data directory is etcd's data or a part of the fence.
pub(super) fn is_etcd_entry(name: &str) -> bool {
    name == MEMBER || name == MEMBER_TMP || name.starts_with(KEPT)
}

impl EtcdFence {
    /// `None` if the replica does not replace etcd, and `root` has no trace of etcd.
    pub(super) fn for_directory(root: &Path, replaces_etcd: bool) -> Option<Self> {
        let mut entries = fs::read_dir(root).into_iter().flatten().flatten();
        let is_needed =
            replaces_etcd || entries.any(|entry| is_etcd_entry(&entry.file_name().to_string_lossy()));
        is_needed.then(|| Self {
            root: root.to_owned(),
        })
    }

    /// Moves etcd's files aside and creates the file, durably. Completes an interrupted attempt.
    pub(super) fn place(&self) -> io::Result<()> {
        let (member, temporary) = (self.root.join(MEMBER), self.root.join(MEMBER_TMP));
        if member.is_file() {
            return Ok(());
        }
        if let Ok(database) = File::open(self.root.join(DATABASE)) {
            fail_if_in_use(&database)?;
        }
        // Write the file first, so that a full disk cannot leave the name free.
        let mut file = permissions::create_file(&temporary)?;
        file.write_all(TEXT.as_bytes())?;
        file.sync_all()?;
        let kept = self.unused_name();
        let has_moved = match fs::rename(&member, &kept) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            renamed => renamed.map(|()| true)?,
        };
        fs::rename(&temporary, &member)?;
        sync_directory(&self.root)?;
        if has_moved {
            tracing::info!(path = %kept.display(), "moved etcd's files aside, so that etcd cannot start on old data");
        }
        Ok(())
    }

    /// What to report if [`Self::place`] fails.
    pub(super) fn failure(&self) -> String {
        format!(
            "cannot replace {} with a plain file, which prevents etcd from starting on old data; move it away and \
             start the replica again",
            self.root.join(MEMBER).display()
        )
    }

    fn unused_name(&self) -> PathBuf {
        let (mut path, mut number) = (self.root.join(KEPT), 1);
        while path.symlink_metadata().is_ok() {
            number += 1;
            path = self.root.join(format!("{KEPT}.{number}"));
        }
        path
    }
}

//! Builds new contents for a data directory, which [`super::replacement`] then swaps in. The contents are
//! built in `next.tmp`, which is renamed to `next` when complete.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::directory::{DirectoryPaths, make_directory, replace_file, sync_directory};
use super::etcd_data::EtcdData;
use super::etcd_fence::is_etcd_entry;
use super::lock::DirectoryLock;
use super::options::DiskOptions;
use super::permissions;
use super::replacement::{NEXT_DIR, NEXT_TMP_DIR, remove_tree, replace};
use super::reserve::{RESERVE_DIR, RESERVE_FILE};
use super::restore_marker::{self, RESTORE_MARKER};
use super::store::DiskStore;
use crate::error::OpenError;
use crate::identity::{Identity, IdentityFile};

/// Entries that an empty directory may have, besides etcd's: leftovers of an earlier attempt, `lost+found` and
/// generated certificates.
const IGNORED_ENTRIES: [&str; 7] = [
    "LOCK",
    RESTORE_MARKER,
    RESERVE_FILE,
    RESERVE_DIR,
    NEXT_TMP_DIR,
    "lost+found",
    "fixtures",
];

/// A data directory that is being built. If it is dropped before [`finish`](Self::finish), it is removed.
#[derive(Debug)]
pub struct NewDirectory {
    root: PathBuf,
    identity: IdentityFile,
    lock: Option<DirectoryLock>,
}

impl NewDirectory {
    /// Starts a directory for the replica `identity` in `root`, which must be empty or not exist. Fails with
    /// [`OpenError::NotEmpty`], or the operating system's error.
    pub fn begin(root: &Path, identity: &Identity) -> Result<Self, OpenError> {
        check_empty(root)?;
        make_directory(root)?;
        let lock = DirectoryLock::acquire(root)?;
        // Another process may have filled it before the lock was taken.
        check_empty(root)?;
        EtcdData::mark_superseded(root)?;
        let file = IdentityFile {
            incarnation: identity.incarnation,
            identity: Some(identity.clone()),
            boots: 0,
        };
        Self::stage(root, lock, file, |_| Ok(()))
    }

    /// Starts a directory next to the current contents of `root`, and lets `copy` fill it.
    pub(super) fn stage(
        root: &Path,
        lock: DirectoryLock,
        identity: IdentityFile,
        copy: impl FnOnce(&DirectoryPaths) -> Result<(), OpenError>,
    ) -> Result<Self, OpenError> {
        let new = Self {
            root: root.to_owned(),
            identity,
            lock: Some(lock),
        };
        let directory = DirectoryPaths::new(&new.path());
        remove_tree(&directory.root)?;
        make_directory(&directory.root)?;
        // The replica's user need not own `root`, as on a volume that all users may write.
        permissions::copy_owner(&directory.root, &DirectoryPaths::new(root).log);
        make_directory(&directory.log)?;
        make_directory(&directory.snapshots)?;
        copy(&directory)?;
        replace_file(&directory.identity, new.identity.encode().as_bytes())
            .map_err(|error| OpenError::io("writing", &directory.identity, error))?;
        Ok(new)
    }

    fn path(&self) -> PathBuf {
        self.root.join(NEXT_TMP_DIR)
    }

    /// Opens the new directory as a store, to fill it. Close the store before [`finish`](Self::finish).
    pub async fn open(&self) -> Result<DiskStore, OpenError> {
        DiskStore::open(&self.path(), DiskOptions::default()).await
    }

    /// Moves the new directory into place, durably. Returns where the replaced parts are kept, if there were
    /// any. After [`OpenError::HalfReplaced`], the next opening completes the replacement. After any other
    /// error, nothing has changed.
    pub fn finish(mut self) -> Result<Option<PathBuf>, OpenError> {
        let (from, next) = (self.path(), self.root.join(NEXT_DIR));
        sync_directory(&from)
            .and_then(|()| fs::rename(&from, &next))
            .map_err(|error| OpenError::io("renaming", &from, error))?;
        let replaced = sync_directory(&self.root)
            .map_err(|error| OpenError::io("syncing", &self.root, error))
            .and_then(|()| replace(&self.root, &next, &self.identity))
            .inspect(|_| restore_marker::remove(&self.root));
        self.lock = None;
        replaced.map_err(|cause| OpenError::HalfReplaced {
            path: self.root.clone(),
            cause: Box::new(cause),
        })
    }
}

impl Drop for NewDirectory {
    fn drop(&mut self) {
        // Nothing is left after `finish`. If the removal fails, the next attempt repeats it.
        if self.lock.is_some() {
            let _ = remove_tree(&self.path());
        }
    }
}

fn check_empty(root: &Path) -> Result<(), OpenError> {
    let io_error = |error| OpenError::io("reading", root, error);
    let entries = match fs::read_dir(root) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error(error)),
    };
    for entry in entries {
        let name = entry.map_err(io_error)?.file_name();
        if !IGNORED_ENTRIES.iter().any(|ignored| name == *ignored) && !is_etcd_entry(&name.to_string_lossy())
        {
            return Err(OpenError::NotEmpty {
                path: root.to_owned(),
                found: format!("{name:?}"),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use quorate_types::{ClusterId, Incarnation, MemberName, NodeId};

    use super::*;
    use crate::disk::replacement::{TOP_LEVEL_ENTRIES, prepare_directory, resume_replacement};

    fn identity(cluster: u128) -> Identity {
        Identity {
            cluster: ClusterId(cluster),
            node: NodeId(1),
            incarnation: Incarnation(cluster + 1),
            name: MemberName::new("a").unwrap(),
        }
    }

    fn write_marker(directory: &Path, name: &str, marker: &str) {
        fs::create_dir_all(directory.join(name)).unwrap();
        fs::write(directory.join(name).join("marker"), marker).unwrap();
    }

    fn marker(directory: &Path, name: &str) -> String {
        fs::read_to_string(directory.join(name).join("marker")).unwrap_or_default()
    }

    fn write_old_and_next(root: &Path) {
        for name in &TOP_LEVEL_ENTRIES[..3] {
            write_marker(root, name, "old");
            write_marker(&root.join(NEXT_DIR), name, "new");
        }
        let file = |identity: Identity| IdentityFile {
            incarnation: identity.incarnation,
            identity: Some(identity),
            boots: 1,
        };
        fs::write(root.join("IDENTITY"), file(identity(1)).encode()).unwrap();
        fs::write(root.join(NEXT_DIR).join("IDENTITY"), file(identity(2)).encode()).unwrap();
    }

    /// Covers every state that a crash between two renames can leave.
    #[test]
    fn interrupted_replacement_resumes_at_any_step() {
        let moves = TOP_LEVEL_ENTRIES.len() * 2;
        for done in 0..=moves {
            let dir = tempfile::tempdir().unwrap();
            let root = dir.path();
            write_old_and_next(root);
            let aside = root.join(format!("before-{}", ClusterId(2)));
            for step in 0..done {
                let part = TOP_LEVEL_ENTRIES[step / 2];
                fs::create_dir_all(&aside).unwrap();
                match step % 2 {
                    0 => fs::rename(root.join(part), aside.join(part)).unwrap(),
                    _ => fs::rename(root.join(NEXT_DIR).join(part), root.join(part)).unwrap(),
                }
            }
            let directory = DirectoryPaths::new(root);
            for _ in 0..2 {
                resume_replacement(&directory).unwrap();
                for name in &TOP_LEVEL_ENTRIES[..3] {
                    assert_eq!(
                        (marker(root, name), marker(&aside, name)),
                        ("new".into(), "old".into()),
                        "{done} renames"
                    );
                }
                let read = |at: &Path| DirectoryPaths::new(at).read_identity().unwrap().unwrap().identity;
                assert_eq!(read(root), Some(identity(2)), "{done} renames");
                assert_eq!(read(&aside), Some(identity(1)), "{done} renames");
                assert!(!root.join(NEXT_DIR).exists(), "{done} renames");
            }
        }
    }

    #[test]
    fn a_directory_that_was_half_moved_aside_is_moved_to_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        write_old_and_next(root);
        let aside = root.join(format!("before-{}", ClusterId(2)));
        fs::create_dir_all(aside.join("log")).unwrap();
        fs::write(aside.join("log/moved"), "old").unwrap();
        resume_replacement(&DirectoryPaths::new(root)).unwrap();
        assert_eq!([marker(root, "log"), marker(&aside, "log")], ["new", "old"]);
        assert!(aside.join("log/moved").exists());
    }

    #[test]
    fn an_interrupted_replacement_by_an_empty_directory_is_completed() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        write_old_and_next(root);
        let empty = IdentityFile {
            incarnation: Incarnation(7),
            ..IdentityFile::default()
        };
        fs::write(root.join(NEXT_DIR).join("IDENTITY"), empty.encode()).unwrap();
        resume_replacement(&DirectoryPaths::new(root)).unwrap();
        let aside = root.join(format!("before-{}", Incarnation(7)));
        assert_eq!(
            (marker(root, "log"), marker(&aside, "log")),
            ("new".into(), "old".into())
        );
        assert_eq!(DirectoryPaths::new(root).read_identity().unwrap(), Some(empty));
    }

    #[test]
    fn interrupted_restore_fails_to_open_and_its_staging_directory_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        fs::create_dir_all(root.join(NEXT_TMP_DIR)).unwrap();
        let error = prepare_directory(&root).unwrap_err().to_string();
        assert!(error.contains("was interrupted"), "{error}");
        let new = NewDirectory::begin(&root, &identity(1)).unwrap();
        assert!(
            NewDirectory::begin(&root, &identity(1)).is_err(),
            "root is locked"
        );
        drop(new);
        assert!(!root.join(NEXT_TMP_DIR).exists(), "drop removes next.tmp");
        fs::create_dir(root.join(NEXT_TMP_DIR)).unwrap();
        write_old_and_next(&root);
        resume_replacement(&DirectoryPaths::new(&root)).unwrap();
        assert!(!root.join(NEXT_TMP_DIR).exists(), "recovery removes next.tmp");
    }

    #[test]
    fn only_an_empty_directory_is_filled() {
        let dir = tempfile::tempdir().unwrap();
        for (name, is_empty) in [
            ("LOCK", true),
            ("RESERVE", true),
            ("RESERVE.d", true),
            ("lost+found", true),
            ("member", true),
            ("member.before-quorate", true),
            ("IDENTITY", false),
            (".hidden", false),
            ("log", false),
            ("next", false),
        ] {
            let root = dir.path().join(format!("with-{name}"));
            fs::create_dir(&root).unwrap();
            fs::write(root.join(name), b"").unwrap();
            let begun = NewDirectory::begin(&root, &identity(1)).map(drop);
            match begun {
                Ok(()) => assert!(is_empty, "{name}"),
                Err(error) => {
                    assert!(!is_empty, "{name}: {error}");
                    assert!(error.to_string().contains("is not empty: it holds"), "{error}");
                    assert_eq!(fs::read_dir(&root).unwrap().count(), 1, "{name}: untouched");
                }
            }
        }
        let file = dir.path().join("file");
        fs::write(&file, b"mine").unwrap();
        let error = NewDirectory::begin(&file, &identity(1)).unwrap_err();
        assert!(matches!(error, OpenError::NotADirectory { .. }), "{error}");
    }

    #[test]
    fn a_locked_directory_names_its_holder() {
        let dir = tempfile::tempdir().unwrap();
        let (_, lock) = prepare_directory(dir.path()).unwrap();
        let error = prepare_directory(dir.path()).unwrap_err().to_string();
        let want = format!("is in use by process {}; stop it first", std::process::id());
        assert!(error.contains(&want), "{error}");
        drop(lock);
        assert!(prepare_directory(dir.path()).is_ok());
    }

    #[test]
    fn path_that_is_not_a_directory_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, b"mine").unwrap();
        for path in [file.clone(), file.join("below")] {
            let error = prepare_directory(&path).unwrap_err().to_string();
            assert!(error.contains("is not a directory; give the replica"), "{error}");
        }
        assert_eq!(fs::read(&file).unwrap(), b"mine");
    }
}

//! Tests whether the paths in a data directory still lead to the files that a store has open.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::chunks::SharedChunks;
use super::directory::{DirectoryPaths, FileId};
use crate::identity::IdentityFile;

pub(super) struct OwnFiles {
    identity_path: PathBuf,
    /// Only the incarnation and the boot count are compared. Each opening increments the count.
    identity: IdentityFile,
    /// They stay open, so that no other directory can get their ids.
    subdirectories: Vec<(PathBuf, File)>,
    chunks: Arc<SharedChunks>,
    /// The paths at which another process builds a replacement.
    replacements: [PathBuf; 2],
}

impl OwnFiles {
    pub(super) fn new(
        directory: &DirectoryPaths,
        identity: IdentityFile,
        chunks: Arc<SharedChunks>,
        replacements: [&str; 2],
    ) -> io::Result<Self> {
        let subdirectories = [&directory.log, &directory.snapshots, &directory.metadata];
        let opened = subdirectories.map(|path| Ok((path.clone(), File::open(path)?)));
        Ok(Self {
            identity_path: directory.identity.clone(),
            identity,
            subdirectories: opened.into_iter().collect::<io::Result<_>>()?,
            chunks,
            replacements: replacements.map(|name| directory.root.join(name)),
        })
    }

    /// Whether `IDENTITY` is the one that this process has written. `None` if it is missing or damaged.
    pub(super) fn has_identity(&self) -> Option<bool> {
        let found = IdentityFile::decode(&fs::read(&self.identity_path).ok()?).ok()?;
        Some((found.incarnation, found.boots) == (self.identity.incarnation, self.identity.boots))
    }

    /// An error shows neither that they are there, nor that one is missing.
    pub(super) fn has_subdirectories(&self) -> io::Result<bool> {
        for (path, opened) in &self.subdirectories {
            if FileId::at(path)? != Some(FileId::of(opened)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether nothing was deleted or replaced, and no other process has opened the directory.
    pub(super) fn are_intact(&self) -> bool {
        let is_absent = |path: &Path| matches!(FileId::at(path), Ok(None));
        let chunks = self.chunks.durable().clone();
        self.has_identity() == Some(true)
            && matches!(self.has_subdirectories(), Ok(true))
            && self.replacements.iter().all(|path| is_absent(path))
            && chunks.iter().all(|chunk| {
                let found = fs::metadata(&chunk.path);
                found.is_ok_and(|found| found.ino() == chunk.inode && found.len() >= chunk.bytes)
            })
    }
}

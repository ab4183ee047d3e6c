//! Holds a backup or an etcd import in memory, as an [`StateImage`] (a read-only state), until it is restored.

use std::path::Path;

use quorate_machine::StateImage;
use quorate_types::{ClusterId, Index, NodeId, Position, Term};

use super::error::BackupError;
use super::file::{self, BackupContents};

/// A verified backup in memory, or a state imported from etcd.
#[derive(Debug, Clone)]
pub struct LoadedBackup {
    contents: BackupContents,
    image: StateImage,
    taken_unix_ms: Option<u64>,
    is_import: bool,
    pub(super) raises_revisions: bool,
}

impl LoadedBackup {
    /// Reads and verifies a backup. Blocks the calling thread.
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        let (contents, image, header) = file::read(path)?;
        let taken_unix_ms = Some(header.taken_unix_ms).filter(|ms| *ms > 0);
        Ok(Self {
            contents,
            image,
            taken_unix_ms,
            is_import: false,
            raises_revisions: false,
        })
    }

    /// Wraps a state that was imported from the file with this SHA-256. Different files give different
    /// cluster ids.
    #[must_use]
    pub fn imported(image: StateImage, sha256: &[u8; 32]) -> Self {
        let contents = BackupContents {
            format: 0,
            cluster: ClusterId(u128::from_be_bytes(std::array::from_fn(|at| sha256[at]))),
            release: "etcd".to_owned(),
            members: Vec::new(),
            last: Position {
                term: Term(1),
                leader: NodeId(1),
                index: image.applied_index().unwrap_or(Index(0)),
            },
            revision: image.revision(),
            log_time: image.log_time(),
            feature_level: image.feature_level(),
            digest: image.digest(),
            content_digest: image.content_digest(),
            counts: image.counts(),
            bytes: 0,
            crc: 0,
        };
        Self {
            contents,
            image,
            taken_unix_ms: None,
            is_import: true,
            raises_revisions: false,
        }
    }

    /// Adds `amount` to the revisions and compacts up to the new revision, so that the old cluster's watchers
    /// get an error instead of missing writes. Different amounts give different cluster ids.
    ///
    /// Returns `None` if a revision would become too large.
    #[must_use]
    pub fn with_bumped_revisions(self, amount: u64) -> Option<Self> {
        let image = self.image.with_bumped_revisions(amount)?;
        let contents = BackupContents {
            revision: image.revision(),
            digest: image.digest(),
            content_digest: image.content_digest(),
            counts: image.counts(),
            ..self.contents
        };
        Some(Self {
            contents,
            image,
            taken_unix_ms: self.taken_unix_ms,
            is_import: self.is_import,
            raises_revisions: self.raises_revisions,
        })
    }

    /// Whether the restored cluster's log starts with a mark. A swap from etcd needs none: its clients carry on.
    pub(super) fn is_marked(&self) -> bool {
        self.raises_revisions || !self.is_import
    }

    /// Makes the restored cluster raise its revisions to the clock and compact there, before it serves. This gives
    /// another cluster id.
    #[must_use]
    pub fn with_raised_revisions(mut self) -> Self {
        self.raises_revisions = true;
        self
    }

    /// A summary of the state.
    #[must_use]
    pub fn contents(&self) -> &BackupContents {
        &self.contents
    }

    /// When the backup was taken. `None` for etcd's files, and for backups of releases before 0.5.0.
    #[must_use]
    pub fn taken_unix_ms(&self) -> Option<u64> {
        self.taken_unix_ms
    }

    /// The state.
    #[must_use]
    pub fn image(&self) -> &StateImage {
        &self.image
    }
}

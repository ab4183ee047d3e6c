//! Frames a backup as etcd's clients expect it: the size first, and a SHA-256 of the content last.
//!
//! The content is an ordinary [`Backup`], not etcd's file format. `quorate_store::EtcdTrailer` describes the
//! bytes after it.

use bytes::Bytes;
use quorate_store::EtcdTrailer;

use super::save::Backup;

/// An iterator over the chunks of a backup, followed by the trailer as a separate chunk.
pub struct SealedBackup {
    bytes: u64,
    backup: Backup,
    /// `None` once the trailer has been returned.
    trailer: Option<EtcdTrailer>,
}

impl Backup {
    /// Returns the whole backup from its beginning, followed by the checksum that etcd's tools expect.
    /// Encodes the backup once in advance to compute its size, yielding between chunks.
    pub async fn sealed(self) -> SealedBackup {
        let mut bytes = 0;
        for chunk in self.rewound() {
            bytes += u64::try_from(chunk.len()).unwrap_or(u64::MAX);
            tokio::task::yield_now().await;
        }
        SealedBackup {
            bytes: bytes + EtcdTrailer::length(bytes),
            backup: self.rewound(),
            trailer: Some(EtcdTrailer::new()),
        }
    }
}

impl SealedBackup {
    /// The total size in bytes, including the trailer.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Iterator for SealedBackup {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let Some(chunk) = self.backup.next() else {
            return self.trailer.take().map(EtcdTrailer::finish);
        };
        if let Some(trailer) = &mut self.trailer {
            trailer.update(&chunk);
        }
        Some(chunk)
    }
}

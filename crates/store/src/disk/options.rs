//! The sizes of the log's chunks and of its in-memory tail, and the behaviour on a full disk.

/// The settings of a disk store. Tests use small sizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskOptions {
    /// A log chunk is closed when it reaches this size. Disk space is freed in whole chunks.
    pub chunk_bytes: usize,
    /// Bytes of the newest entries that stay in memory.
    pub tail_bytes: usize,
    /// Whether the store keeps a reserve of disk space, and waits on a full disk instead of stopping.
    pub has_reserve: bool,
}

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            chunk_bytes: 8 * 1024 * 1024,
            tail_bytes: 8 * 1024 * 1024,
            has_reserve: false,
        }
    }
}

//! The sizes of the log's chunks and of its in-memory tail.

/// Size settings. Tests use small values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskOptions {
    /// A log chunk is closed when it reaches this size. Disk space is freed in whole chunks.
    pub chunk_bytes: usize,
    /// Bytes of the newest entries that stay in memory.
    pub tail_bytes: usize,
}

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            chunk_bytes: 8 * 1024 * 1024,
            tail_bytes: 8 * 1024 * 1024,
        }
    }
}

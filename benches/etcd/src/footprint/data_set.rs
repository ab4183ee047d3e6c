//! The data with which the footprint benchmark fills a cluster.

use bytes::Bytes;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DataSet {
    pub(super) keys: usize,
    pub(super) versions_per_key: u8,
    pub(super) value_bytes: usize,
}

impl DataSet {
    /// Small values without old versions, and larger values with them. Each set has `versions` in all.
    pub(super) fn all(versions: usize) -> [Self; 2] {
        [(1_u8, 46), (2, 256)].map(|(versions_per_key, value_bytes)| Self {
            keys: versions.div_ceil(usize::from(versions_per_key)),
            versions_per_key,
            value_bytes,
        })
    }

    /// The value of every key at a version.
    pub(super) fn value(self, version: u8) -> Bytes {
        vec![version; self.value_bytes].into()
    }
}

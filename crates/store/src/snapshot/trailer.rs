//! The trailer of a snapshot file that etcd's tools saved: zeros up to a sector boundary, and a SHA-256.
//!
//! `etcdctl snapshot save` writes exactly what the server sends, and keeps the file only if its length is 32
//! more than a multiple of 512, because etcd ends a snapshot with the SHA-256 of everything before. Quorate
//! therefore sends etcdctl the same trailer, and accepts it in snapshot files. The trailer is determined by
//! the preceding bytes and is verified in full, including the zeros. Snapshots in a data directory or sent
//! between replicas never have one.

use bytes::Bytes;
use sha2::{Digest, Sha256};

const SECTOR_BYTES: u64 = 512;
const SHA256_BYTES: u64 = 32;
/// The longest trailer: one byte less than a sector, plus the checksum.
pub(crate) const TRAILER_BYTES_MAX: u64 = SECTOR_BYTES - 1 + SHA256_BYTES;

/// Computes the trailer for a stream of bytes.
#[derive(Debug, Clone, Default)]
pub struct EtcdTrailer {
    sum: Sha256,
    bytes: u64,
}

impl EtcdTrailer {
    /// Creates the trailer of an empty stream.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next bytes of the file.
    pub fn update(&mut self, bytes: &[u8]) {
        self.sum.update(bytes);
        self.bytes += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
    }

    /// Returns the trailer to append.
    #[must_use]
    pub fn finish(mut self) -> Bytes {
        // The padding is shorter than a sector, so the conversion cannot fail.
        let zeros = usize::try_from(zeros(self.bytes)).unwrap_or_default();
        let mut trailer = vec![0; zeros];
        self.sum.update(&trailer);
        trailer.extend_from_slice(&self.sum.finalize());
        trailer.into()
    }

    /// The length of the trailer for a snapshot of this size.
    #[must_use]
    pub fn length(bytes: u64) -> u64 {
        zeros(bytes) + SHA256_BYTES
    }
}

/// Whether a file of this length may have a trailer. This is true by chance for one in 512 other files.
pub(crate) fn may_be_present(length: u64) -> bool {
    length % SECTOR_BYTES == SHA256_BYTES
}

fn zeros(bytes: u64) -> u64 {
    bytes.next_multiple_of(SECTOR_BYTES) - bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_its_trailer_has_the_length_that_etcdctl_wants() {
        let cases = [(0, 32), (1, 543), (511, 33), (512, 32), (513, 543), (1_024, 32)];
        for (bytes, want) in cases {
            let mut trailer = EtcdTrailer::new();
            trailer.update(&vec![7; bytes / 2]);
            trailer.update(&vec![7; bytes - bytes / 2]);
            let trailer = trailer.finish();
            assert_eq!(trailer.len(), want, "{bytes} bytes");
            let bytes = u64::try_from(bytes).expect("the size fits in u64");
            assert_eq!(EtcdTrailer::length(bytes), trailer.len() as u64);
            assert!(may_be_present(bytes + EtcdTrailer::length(bytes)));
            assert!(trailer.len() as u64 <= TRAILER_BYTES_MAX);
        }
    }

    #[test]
    fn the_checksum_is_the_sha256_of_the_padded_file() {
        let mut trailer = EtcdTrailer::new();
        trailer.update(b"snapshot");
        let trailer = trailer.finish();
        let (zeros, sum) = trailer.split_at(504);
        assert!(zeros.iter().all(|byte| *byte == 0));
        let hex: String = sum.iter().map(|byte| format!("{byte:02x}")).collect();
        // The SHA-256 of "snapshot" and 504 zeros, computed independently with Python's hashlib.
        assert_eq!(
            hex,
            "84e6ec2bfb8ec2b9b17758cbaf259d35c15aefddf6afd25fc52708102d0c53df"
        );
    }
}

//! The input of the 128-bit digests by which replicas compare their states.

use xxhash_rust::xxh3::xxh3_128;

/// The input of a hash. Variable-length fields have a length prefix, so that the encoding is unambiguous.
#[must_use]
pub struct DigestInput(Vec<u8>);

impl DigestInput {
    /// `kind` separates the hashes of different kinds of item.
    pub fn new(kind: u8, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity + 1);
        bytes.push(kind);
        Self(bytes)
    }

    /// Adds a number.
    pub fn number(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }

    /// Adds a 128-bit number, such as a digest or a client id.
    pub fn number_u128(mut self, number: u128) -> Self {
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }

    /// Adds bytes with their length.
    pub fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        self.0.extend_from_slice(bytes);
        self
    }

    /// The xxh3-128 hash of the input.
    pub fn digest(self) -> u128 {
        xxh3_128(&self.0)
    }
}

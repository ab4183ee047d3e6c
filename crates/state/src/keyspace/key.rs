//! The key of a stored row.

use std::borrow::Borrow;
use std::fmt;
use std::ops::{Deref, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;

/// Up to this length, copying a key is cheaper than sharing it with a [`Bytes`].
const COPIED_BYTES_MAX: usize = 256;

/// A key that all versions of a row share. Unlike [`Bytes`], it takes two words and one allocation, and
/// cannot keep a larger buffer in memory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharedKey(Arc<[u8]>);

impl SharedKey {
    /// The key, for a message.
    pub fn to_bytes(&self) -> Bytes {
        if self.len() <= COPIED_BYTES_MAX {
            Bytes::copy_from_slice(self)
        } else {
            Bytes::from_owner(Arc::clone(&self.0))
        }
    }

    /// A part of the key, like [`Bytes::slice`]. Programs of 0.2.0 got keys as [`Bytes`].
    pub fn slice(&self, range: impl RangeBounds<usize>) -> Bytes {
        self.to_bytes().slice(range)
    }
}

impl AsRef<[u8]> for SharedKey {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for SharedKey {
    fn from(key: &T) -> Self {
        Self(key.as_ref().into())
    }
}

impl Deref for SharedKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Borrow<[u8]> for SharedKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_key_is_shared_with_its_message() {
        for (len, is_shared) in [
            (1, false),
            (COPIED_BYTES_MAX, false),
            (COPIED_BYTES_MAX + 1, true),
        ] {
            let key = SharedKey::from(&vec![b'k'; len]);
            let bytes = key.to_bytes();
            assert_eq!(
                (&bytes[..], bytes.as_ptr() == key.as_ptr()),
                (&key[..], is_shared)
            );
        }
    }
}

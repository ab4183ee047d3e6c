//! The key of a stored row.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use bytes::Bytes;
use triomphe::ThinArc;

/// Up to this length, copying a key is cheaper than sharing it with a [`Bytes`].
const COPIED_BYTES_MAX: usize = 256;

/// A key that all versions of a row share. Unlike [`Bytes`], it takes one word and one allocation, and
/// cannot keep a larger buffer in memory.
#[derive(Clone)]
pub struct SharedKey(ThinArc<(), u8>);

impl SharedKey {
    /// The key, for a message.
    pub fn to_bytes(&self) -> Bytes {
        if self.len() <= COPIED_BYTES_MAX {
            Bytes::copy_from_slice(self)
        } else {
            Bytes::from_owner(self.clone())
        }
    }
}

impl AsRef<[u8]> for SharedKey {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for SharedKey {
    fn from(key: &T) -> Self {
        Self(ThinArc::from_header_and_slice((), key.as_ref()))
    }
}

impl Deref for SharedKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0.slice
    }
}

impl Borrow<[u8]> for SharedKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

// `Borrow` requires a key to compare and hash like its bytes, without `ThinArc`'s header.
impl PartialEq for SharedKey {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for SharedKey {}

impl PartialOrd for SharedKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SharedKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl Hash for SharedKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, RandomState};

    use super::*;

    #[test]
    fn a_key_compares_and_hashes_like_its_bytes() {
        let samples: [&[u8]; 6] = [b"", b"\0", b"a", b"aa", b"b", b"\xff"];
        let hasher = RandomState::new();
        for left in samples {
            let key = SharedKey::from(left);
            assert_eq!(hasher.hash_one(&key), hasher.hash_one(left));
            for right in samples {
                let other = SharedKey::from(right);
                assert_eq!((key.cmp(&other), key == other), (left.cmp(right), left == right));
            }
        }
    }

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

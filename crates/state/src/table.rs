//! Typed tables over the rows of a keyspace.
//!
//! A table's tag is the first byte of its keys, so a table sees only its own rows. Keys sort by their
//! components, so the keys with a common prefix are contiguous. Each table is a private constant of the file
//! that uses it.
//!
//! A stored row always decodes: it was either written here, or validated when a snapshot was restored.

use std::marker::PhantomData;

use bytes::Bytes;

use crate::keyspace::storage::ScannedKey;
use crate::table_tag::TableTag;
use crate::txn::{Rows, Txn};

/// A part of a key with a fixed length.
pub trait FixedKey: Copy {
    /// Appends the part to a key.
    fn write(self, out: &mut Vec<u8>);
    /// Returns the part, and the bytes after it.
    fn read(bytes: &[u8]) -> Option<(Self, &[u8])>;
}

/// A key of a table, without the table's tag.
pub trait Key: Sized {
    /// The borrowed form, for lookups.
    type Ref<'a>: Copy;
    /// Appends the key.
    fn write(key: Self::Ref<'_>, out: &mut Vec<u8>);
    /// Returns `None` if the key is invalid.
    fn read(bytes: &[u8]) -> Option<Self>;
}

/// The value of a row. Decoding also receives the key, which may hold some of the fields.
pub trait Value<K>: Sized {
    /// The stored bytes.
    fn encode(&self) -> Vec<u8>;
    /// Returns `None` if the row is invalid.
    fn decode(key: K, bytes: &[u8]) -> Option<Self>;
}

/// A table with keys of type `K` and values of type `V`.
pub struct Table<K, V> {
    tag: TableTag,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

/// The `expect` message for decoding a stored row, which cannot fail.
pub const STORED_ROW_DECODES: &str = "a stored row decodes";

impl<K: Key, V: Value<K>> Table<K, V> {
    /// The table whose keys start with `tag`.
    pub const fn new(tag: TableTag) -> Self {
        Self {
            tag,
            types: PhantomData,
        }
    }

    /// The full key of a row, including the tag.
    pub fn key(&self, key: K::Ref<'_>) -> Vec<u8> {
        let mut out = Vec::with_capacity(40);
        out.push(self.tag as u8);
        K::write(key, &mut out);
        out
    }

    /// The prefix of all keys of the table.
    pub fn table_prefix(&self) -> Vec<u8> {
        vec![self.tag as u8]
    }

    /// The prefix of all keys whose first part is `part`.
    pub fn prefix(&self, part: impl FixedKey) -> Vec<u8> {
        let mut out = self.table_prefix();
        part.write(&mut out);
        out
    }

    /// Decodes a row from its full key and value. Returns `None` if it is corrupt or of another table.
    pub fn decode(&self, key: &[u8], value: &[u8]) -> Option<V> {
        let (&tag, rest) = key.split_first()?;
        if tag != self.tag as u8 {
            return None;
        }
        V::decode(K::read(rest)?, value)
    }

    /// The value of a key.
    pub fn get(&self, rows: &impl Rows, key: K::Ref<'_>) -> Option<V> {
        let key = self.key(key);
        let value = rows.value(&key)?;
        Some(self.decode(&key, value).expect(STORED_ROW_DECODES))
    }

    /// Whether a key exists.
    pub fn has(&self, rows: &impl Rows, key: K::Ref<'_>) -> bool {
        rows.value(&self.key(key)).is_some()
    }

    /// The rows whose keys start with `prefix` and are greater than `after`, in key order.
    pub fn scan<'a, R: Rows>(
        self,
        rows: &'a R,
        prefix: Vec<u8>,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (ScannedKey, V)> + use<'a, K, V, R> {
        rows.scan(prefix, after).map(move |(key, value)| {
            let value = self.decode(&key, value).expect(STORED_ROW_DECODES);
            (key, value)
        })
    }

    /// Writes a row. An unchanged value is not written, so it creates no revision.
    pub fn put<C>(&self, txn: &mut Txn<'_, C>, key: K::Ref<'_>, value: &V) {
        let key = self.key(key);
        let value = value.encode();
        if txn.value(&key) != Some(&value) {
            txn.write(Bytes::from(key), Some(Bytes::from(value)));
        }
    }

    /// Like [`Self::put`], but compares with `before`, the current value, to save a lookup.
    pub fn replace<C>(&self, txn: &mut Txn<'_, C>, key: K::Ref<'_>, before: Option<&V>, value: &V)
    where
        V: PartialEq,
    {
        if before != Some(value) {
            txn.write(Bytes::from(self.key(key)), Some(Bytes::from(value.encode())));
        }
    }

    /// Deletes a row.
    pub fn delete<C>(&self, txn: &mut Txn<'_, C>, key: K::Ref<'_>) {
        let key = self.key(key);
        txn.write(Bytes::from(key), None);
    }
}

impl<F: FixedKey> Key for F {
    type Ref<'a> = F;

    fn write(key: Self::Ref<'_>, out: &mut Vec<u8>) {
        key.write(out);
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (key, rest) = F::read(bytes)?;
        rest.is_empty().then_some(key)
    }
}

/// The key of a table's only row.
impl FixedKey for () {
    fn write(self, _out: &mut Vec<u8>) {}

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        Some(((), bytes))
    }
}

/// Big-endian, so that keys sort in numeric order.
macro_rules! number_key {
    ($($number:ty),+) => {
        $(
            impl FixedKey for $number {
                fn write(self, out: &mut Vec<u8>) {
                    out.extend_from_slice(&self.to_be_bytes());
                }

                fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
                    let (head, rest) = bytes.split_first_chunk()?;
                    Some((Self::from_be_bytes(*head), rest))
                }
            }
        )+
    };
}

number_key!(u32, u64);

impl<A: FixedKey, B: FixedKey> FixedKey for (A, B) {
    fn write(self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (a, rest) = A::read(bytes)?;
        let (b, rest) = B::read(rest)?;
        Some(((a, b), rest))
    }
}

/// A string is always the last part of a key, so it needs no terminator.
impl Key for String {
    type Ref<'a> = &'a str;

    fn write(key: Self::Ref<'_>, out: &mut Vec<u8>) {
        out.extend_from_slice(key.as_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        Some(std::str::from_utf8(bytes).ok()?.to_owned())
    }
}

impl<F: FixedKey> Key for ScopedName<F> {
    type Ref<'a> = (F, &'a str);

    fn write((parent, text): Self::Ref<'_>, out: &mut Vec<u8>) {
        parent.write(out);
        out.extend_from_slice(text.as_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (parent, rest) = F::read(bytes)?;
        Some(Self(parent, <String as Key>::read(rest)?))
    }
}

/// The key of a name that is unique within a parent, such as a collection name within its database.
pub struct ScopedName<F>(pub F, pub String);

/// An empty value, for tables in which only the key matters.
impl<K> Value<K> for () {
    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(_: K, bytes: &[u8]) -> Option<Self> {
        bytes.is_empty().then_some(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn encoded_keys_sort_by_their_components() {
        type Name = ScopedName<u64>;
        let key = |id: u64, name: &str| {
            let mut out = Vec::new();
            <Name as Key>::write((id, name), &mut out);
            out
        };
        let sorted = [
            key(1, "z"),
            key(2, ""),
            key(2, "a"),
            key(2, "ab"),
            key(2, "b"),
            key(256, "a"),
        ];
        assert!(sorted.is_sorted());
        let read = <Name as Key>::read(&key(256, "é")).expect("a key");
        assert_eq!((read.0, read.1.as_str()), (256, "é"));
    }

    #[test]
    fn malformed_keys_do_not_decode() {
        assert!(<u64 as Key>::read(&[0; 7]).is_none());
        assert!(<u64 as Key>::read(&[0; 9]).is_none());
        assert!(<(u64, u64) as Key>::read(&[0; 15]).is_none());
        assert!(<ScopedName<u64> as Key>::read(&[0; 7]).is_none());
        assert!(<ScopedName<u64> as Key>::read(&[0, 0, 0, 0, 0, 0, 0, 1, 0xff]).is_none());
        assert!(<() as Key>::read(&[0]).is_none());
    }

    #[test]
    fn tags_are_found_by_their_byte() {
        for tag in TableTag::ALL {
            assert_eq!(TableTag::of(&[tag as u8, 9]), Some(tag));
        }
        assert_eq!(TableTag::of(&[0]), None);
        assert_eq!(TableTag::of(&[]), None);
    }
}

//! Pagination of listings.
//!
//! A page token holds only the key to resume after, so it works at any replica, whatever was created or
//! dropped in between. Tokens are opaque to clients. A token that is corrupt or belongs to another listing is
//! rejected. Tokens need no signature, because a token can only point into the listing that it is used with.

use quorate_types::limits::{NAME_BYTES_MAX, PAGE_ROWS_DEFAULT, PAGE_ROWS_MAX, PAGE_SCANNED_MAX};
use xxhash_rust::xxh3::xxh3_64;

use crate::parameter::{InvalidParameter, ValueRule, check_range};
use crate::table::{Key, Table, Value};
use crate::txn::Rows;

/// The first byte of a token. A new layout needs a new version.
const TOKEN_VERSION: u8 = 1;
const CHECKSUM_BYTES: usize = 4;
/// The maximum length of a token: the version, the checksum and the longest key, in hexadecimal digits.
const TOKEN_CHARS_MAX: usize = 2 * (1 + CHECKSUM_BYTES + 1 + 8 + NAME_BYTES_MAX);

/// Selects a page of a listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageRequest {
    /// The page size. 0 means [`PAGE_ROWS_DEFAULT`], and more than [`PAGE_ROWS_MAX`] is rejected.
    pub rows: u32,
    /// Empty for the first page, and otherwise the `next_token` of the previous page.
    pub token: String,
}

/// A page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// The items, in the order of the listing.
    pub items: Vec<T>,
    /// Empty on the last page.
    pub next_token: String,
}

impl PageRequest {
    /// Reads a page of the rows of `table` whose keys start with `prefix`.
    pub fn read<K: Key, V: Value<K>, T, E: From<InvalidParameter>>(
        &self,
        table: Table<K, V>,
        rows: &impl Rows,
        prefix: Vec<u8>,
        convert: impl Fn(V) -> T,
    ) -> Result<Page<T>, E> {
        let after = self.after(&prefix)?;
        let found = table.scan(rows, prefix, after.as_deref());
        self.collect(found.map(|(key, value)| (key.to_vec(), convert(value))))
    }

    /// Decodes the token to the key to resume after; `None` for the first page.
    pub fn after(&self, prefix: &[u8]) -> Result<Option<Vec<u8>>, InvalidParameter> {
        if self.token.is_empty() {
            return Ok(None);
        }
        let key = decode(&self.token).filter(|key| key.starts_with(prefix));
        key.map(Some)
            .ok_or_else(|| InvalidParameter::invalid_value("page.token", ValueRule::BadToken))
    }

    /// Builds a page from `found`, which must start after the key that [`Self::after`] returned.
    pub fn collect<T, E: From<InvalidParameter>>(
        &self,
        mut found: impl Iterator<Item = (Vec<u8>, T)>,
    ) -> Result<Page<T>, E> {
        let page_size = self.page_size()?;
        let mut items = Vec::new();
        let mut last = None;
        for (key, item) in found.by_ref().take(page_size) {
            items.push(item);
            last = Some(key);
        }
        let next_token = match (last, found.next()) {
            (Some(last), Some(_)) => encode(&last),
            _ => String::new(),
        };
        Ok(Page { items, next_token })
    }

    /// Like [`Self::collect`], but skips items that are `None`. The page ends early after
    /// [`PAGE_SCANNED_MAX`] rows, to bound its cost.
    pub fn collect_filtered<T, E: From<InvalidParameter>>(
        &self,
        mut found: impl Iterator<Item = (Vec<u8>, Option<T>)>,
    ) -> Result<Page<T>, E> {
        let page_size = self.page_size()?;
        let mut items = Vec::new();
        let mut last = None;
        for (key, item) in found.by_ref().take(PAGE_SCANNED_MAX) {
            items.extend(item);
            last = Some(key);
            if items.len() == page_size {
                break;
            }
        }
        let next_token = match (last, found.next()) {
            (Some(last), Some(_)) => encode(&last),
            _ => String::new(),
        };
        Ok(Page { items, next_token })
    }

    fn page_size(&self) -> Result<usize, InvalidParameter> {
        let rows = match self.rows {
            0 => PAGE_ROWS_DEFAULT,
            rows => rows,
        };
        check_range("page.rows", rows.into(), 0, PAGE_ROWS_MAX.into())?;
        Ok(rows as usize)
    }
}

fn checksum(key: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let [a, b, c, d, ..] = xxh3_64(key).to_be_bytes();
    [a, b, c, d]
}

fn encode(key: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let bytes = [TOKEN_VERSION]
        .into_iter()
        .chain(checksum(key))
        .chain(key.iter().copied());
    bytes
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| char::from(DIGITS[usize::from(digit)]))
        .collect()
}

fn decode(token: &str) -> Option<Vec<u8>> {
    if token.len() > TOKEN_CHARS_MAX || !token.len().is_multiple_of(2) {
        return None;
    }
    let digit = |byte: u8| {
        char::from(byte)
            .to_digit(16)
            .and_then(|digit| u8::try_from(digit).ok())
    };
    let (pairs, _) = token.as_bytes().as_chunks();
    let bytes: Option<Vec<u8>> = pairs
        .iter()
        .map(|&[high, low]| Some(digit(high)? << 4 | digit(low)?))
        .collect();
    let bytes = bytes?;
    let (&version, rest) = bytes.split_first()?;
    let (check, key) = rest.split_first_chunk::<CHECKSUM_BYTES>()?;
    (version == TOKEN_VERSION && *check == checksum(key)).then(|| key.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(rows: u32, token: &str, names: &[&str]) -> Result<Page<String>, InvalidParameter> {
        let request = PageRequest {
            rows,
            token: token.to_owned(),
        };
        let after = request.after(b"t")?;
        let found = names
            .iter()
            .map(|name| (format!("t{name}").into_bytes(), (*name).to_owned()));
        request.collect(found.filter(|(key, _)| after.as_ref().is_none_or(|after| key > after)))
    }

    #[test]
    fn pages_resume_after_their_last_row_even_when_it_is_gone() {
        let first = page(2, "", &["a", "b", "c", "d"]).expect("a page");
        assert_eq!(first.items, ["a", "b"]);
        let second = page(2, &first.next_token, &["a", "bb", "c"]).expect("a page");
        assert_eq!(second.items, ["bb", "c"]);
        assert_eq!(second.next_token, "");
        assert_eq!(page(2, "", &[]).expect("a page").next_token, "");
    }

    #[test]
    fn a_filtered_page_ends_early_at_the_scan_limit() {
        let key = |number: u32| format!("t{number:08}").into_bytes();
        let rows = 2 * PAGE_SCANNED_MAX as u32 + 5;
        let mut request = PageRequest::default();
        let mut pages = Vec::new();
        loop {
            let after = request.after(b"t").expect("a token");
            let found = (0..rows)
                .map(|number| (key(number), number.is_multiple_of(750).then_some(number)))
                .filter(|(key, _)| after.as_ref().is_none_or(|after| key > after));
            let page = request
                .collect_filtered::<_, InvalidParameter>(found)
                .expect("a page");
            pages.push(page.items);
            if page.next_token.is_empty() {
                break;
            }
            request.token = page.next_token;
        }
        assert_eq!(pages, [vec![0, 750], vec![1_500], vec![]]);
    }

    #[test]
    fn the_number_of_rows_is_bounded() {
        let names: Vec<_> = (0..2000).map(|n| format!("{n:04}")).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        assert_eq!(page(0, "", &names).expect("a page").items.len(), 100);
        assert_eq!(page(1000, "", &names).expect("a page").items.len(), 1000);
        for rows in [1001, u32::MAX] {
            let rejection = page(rows, "", &names).expect_err("too many rows");
            assert_eq!(
                rejection.to_string(),
                "the parameter page.rows must be from 0 to 1000"
            );
        }
    }

    #[test]
    fn invalid_tokens_are_rejected() {
        let good = page(1, "", &["a", "b"]).expect("a page").next_token;
        assert!(page(1, &good, &["a", "b"]).is_ok());
        let mut flipped = good.clone().into_bytes();
        let last = flipped.len() - 1;
        flipped[last] = if flipped[last] == b'0' { b'1' } else { b'0' };
        let flipped = String::from_utf8(flipped).expect("digits");
        let tokens = [
            "0",
            "00",
            "zz",
            "é",
            "0102030405",
            &good[2..],
            &good[..good.len() - 2],
            &flipped,
            &encode(b"other listing"),
            &encode(b""),
            &"0".repeat(1 << 20),
        ];
        for token in tokens {
            let rejection = page(1, token, &["a"]).expect_err(token);
            let want = InvalidParameter::invalid_value("page.token", ValueRule::BadToken);
            assert_eq!(rejection, want, "{token}");
        }
    }
}

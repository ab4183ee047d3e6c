//! Groups the keys of a backup by prefix, for `quorate snapshot inspect --depth`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;

use quorate::unstable::backup::LoadedBackup;
use serde::Serialize;

use super::view::format_size;
use crate::output::TableRow;
use crate::output::table::{Column, left, right};

/// Bytes are those of keys and values.
#[derive(Default, Serialize)]
pub(super) struct PrefixView {
    prefix: String,
    keys: u64,
    bytes: u64,
    /// Values that were replaced or deleted, and that a compaction would free.
    old_versions: u64,
    history_bytes: u64,
}

/// The largest group comes first.
pub(super) fn group(backup: &LoadedBackup, depth: usize) -> Vec<PrefixView> {
    let (image, mut groups) = (backup.image(), BTreeMap::<Vec<u8>, PrefixView>::new());
    for (key, row) in image.kv_rows((Unbounded, Unbounded)) {
        let group = groups.entry(prefix_of(key, depth).to_vec()).or_default();
        group.keys += 1;
        group.bytes += (key.len() + row.value.len()) as u64;
    }
    let history = image.kv_history(image.kv_history_floor()).into_iter().flatten();
    for set in history.filter(|set| set.revision > image.kv_compacted()) {
        for change in &set.changes {
            if let Some(old) = &change.before {
                let group = groups.entry(prefix_of(&change.key, depth).to_vec()).or_default();
                group.old_versions += 1;
                group.history_bytes += (change.key.len() + old.value.len()) as u64;
            }
        }
    }
    let mut rows = Vec::from_iter(groups.into_iter().map(|(prefix, sizes)| PrefixView {
        prefix: str::from_utf8(&prefix).map_or_else(|_| prefix.escape_ascii().to_string(), str::to_owned),
        ..sizes
    }));
    rows.sort_by_key(|row| Reverse(row.bytes + row.history_bytes));
    rows
}

/// The first `depth` directories of a key. Its last part never counts, so that a flat table stays one group.
fn prefix_of(key: &[u8], depth: usize) -> &[u8] {
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    let last = slashes.take(depth + usize::from(key.starts_with(b"/"))).last();
    &key[..last.map_or(0, |(position, _)| position + 1)]
}

impl TableRow for PrefixView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("PREFIX"), |row| row.prefix.clone()),
        (right("KEYS"), |row| row.keys.to_string()),
        (right("LIVE"), |row| format_size(row.bytes)),
        (right("OLD VERSIONS"), |row| row.old_versions.to_string()),
        (right("HISTORY"), |row| format_size(row.history_bytes)),
    ];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_at_a_slash() {
        for (key, want) in [
            ("/a/b/c/d", "/a/b/"),
            ("a/b/c/d", "a/b/"),
            ("/a/b", "/a/"),
            ("/a", "/"),
            ("a", ""),
        ] {
            assert_eq!(prefix_of(key.as_bytes(), 2), want.as_bytes());
        }
    }
}

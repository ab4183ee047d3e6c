//! Implements `quorate snapshot save --keep`: names backups by their time, and deletes the oldest.

use std::fs;
use std::io;
use std::path::Path;

use crate::output::print_note;
use crate::output::time::format_utc;

/// The suffix of a backup's file name, where 0 stands for any digit. Other files are never touched.
const PATTERN: &str = "-00000000T000000Z.snap";

pub(super) fn parse_prefix(text: &str) -> Result<String, String> {
    match !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    {
        true => Ok(text.to_owned()),
        false => Err("use only letters, digits, hyphens, underscores and dots".to_owned()),
    }
}

pub(super) fn file_name(prefix: &str, unix_ms: u64) -> String {
    let time = format_utc(unix_ms).replace(['-', ':'], "").replace(' ', "T");
    format!("{prefix}-{time}.snap")
}

/// Keeps the new backup `saved` and the newest others, `keep` in total, and deletes the rest. Also deletes
/// unfinished `.tmp` backups that are older than `saved`.
pub(super) fn prune(directory: &Path, prefix: &str, saved: &str, keep: usize) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    names.sort();
    let is_backup = |name: &str| name.strip_prefix(prefix).is_some_and(fits_pattern);
    let others = names
        .iter()
        .rev()
        .filter(|name| is_backup(name) && *name != saved);
    let unfinished = names.iter().filter(|name| {
        name.strip_suffix(".tmp")
            .is_some_and(|name| is_backup(name) && name < saved)
    });
    for name in others.skip(keep.saturating_sub(1)).chain(unfinished) {
        fs::remove_file(directory.join(name))?;
        print_note(&format!("deleted {name}"));
    }
    Ok(())
}

fn fits_pattern(name: &str) -> bool {
    let fits = |(got, want): (char, char)| got == want || (want == '0' && got.is_ascii_digit());
    name.len() == PATTERN.len() && name.chars().zip(PATTERN.chars()).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_keeps_the_newest_backups_the_one_just_saved_and_unrelated_files() {
        let day = |day: u64| file_name("quorate", day * 86_400_000);
        assert_eq!(day(1), "quorate-19700102T000000Z.snap");
        for (saved, keep, want) in [
            (4, 2, vec![3, 4]),
            (4, 9, vec![1, 2, 3, 4]),
            (1, 2, vec![1, 4]),
            (2, 1, vec![2]),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let others = [
                "etcd.db".to_owned(),
                "quorate-monday.snap".to_owned(),
                file_name("other", 0),
                file_name("quorate-other", 0),
                day(5) + ".tmp",
            ];
            for name in (1..=4).map(day).chain(others.clone()).chain([day(0) + ".tmp"]) {
                fs::write(directory.path().join(name), "").unwrap();
            }
            prune(directory.path(), "quorate", &day(saved), keep).unwrap();
            let entries = fs::read_dir(directory.path()).unwrap();
            let mut remaining: Vec<_> = entries
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                .collect();
            let mut want: Vec<_> = want.into_iter().map(day).chain(others).collect();
            remaining.sort();
            want.sort();
            assert_eq!(remaining, want, "saved {saved}, keep {keep}");
        }
    }
}

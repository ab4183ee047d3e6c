//! Implements `quorate snapshot save --keep`: names backups by their time, and deletes the oldest.
//!
//! A backup is deleted only if `keep` later ones exist, so saves that run together never delete each other's
//! last one. Names in the future are neither counted nor deleted: after a wrong clock they would displace new backups.
//!
//! The backups of other cluster ids stay, because nothing tells a predecessor from a cluster that shares the directory.
//! If the user has them pruned, the newest of each stays: a cluster that has lost its volumes starts empty under a new
//! id, and its backups must not displace the last one with the data.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use quorate::unstable::backup::cluster_of;
use quorate_types::ClusterId;

use super::temporary::remove_abandoned;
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

/// The backups in a directory that have one prefix.
pub(super) struct Retention<'a> {
    pub(super) directory: &'a Path,
    pub(super) prefix: &'a str,
    pub(super) keep: usize,
    pub(super) prunes_other_clusters: bool,
}

impl Retention<'_> {
    pub(super) fn path_at(&self, time: SystemTime) -> PathBuf {
        self.directory.join(self.name_at(time))
    }

    fn name_at(&self, time: SystemTime) -> String {
        let unix = time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        let time = format_utc(unix.as_secs() * 1000);
        let time = time.replace(['-', ':'], "").replace(' ', "T");
        format!("{}-{time}.snap", self.prefix)
    }

    fn is_backup(&self, name: &str) -> bool {
        name.strip_prefix(self.prefix).is_some_and(fits_pattern)
    }

    /// The sorted names of the backups up to `time`.
    fn list(&self, time: SystemTime) -> io::Result<Vec<String>> {
        let (last, mut names) = (self.name_at(time), Vec::new());
        for entry in fs::read_dir(self.directory)? {
            names.extend(entry?.file_name().into_string().ok());
        }
        names.retain(|name| self.is_backup(name) && *name <= last);
        names.sort();
        Ok(names)
    }

    /// Deletes all but the newest `keep` backups of the cluster `own` up to `time`, and what killed saves have left.
    /// Returns the names of the files that stay in addition, newest first.
    pub(super) fn prune(&self, own: ClusterId, time: SystemTime) -> io::Result<Vec<String>> {
        self.prune_by(own, time, cluster_of)
    }

    fn prune_by(
        &self,
        own: ClusterId,
        time: SystemTime,
        cluster_of: impl Fn(&Path) -> Option<ClusterId>,
    ) -> io::Result<Vec<String>> {
        remove_abandoned(self.directory, |target| self.is_backup(target));
        let (mut clusters, mut counted, mut spared) = (BTreeSet::new(), 0, Vec::new());
        for name in self.list(time)?.into_iter().rev() {
            let path = self.directory.join(&name);
            let cluster = cluster_of(&path);
            if cluster != Some(own) && !self.prunes_other_clusters {
                // Another save may just have deleted it.
                spared.extend(path.exists().then_some(name));
                continue;
            }
            // Files that this user may not read can be good backups, so they count as one more cluster.
            let is_denied =
                || fs::File::open(&path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
            let is_newest = (cluster.is_some() || is_denied()) && clusters.insert(cluster);
            counted += 1;
            if counted <= self.keep {
                continue;
            }
            if is_newest {
                spared.push(name);
                continue;
            }
            match fs::remove_file(&path) {
                Ok(()) => print_note(&format!("deleted {name}")),
                // Another save was faster.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(spared)
    }

    /// What to do if another backup does not fit. `spared` is the number of files that stay in addition to `keep`.
    pub(super) fn advice_when_full(&self, time: SystemTime, spared: usize) -> String {
        match self.list(time).map_or(0, |backups| backups.len()) {
            _ if spared > 0 => format!(
                "enlarge the volume, lower --keep, or delete some of the {spared} backups of other cluster ids"
            ),
            0 | 1 => "enlarge the volume, or free space on it".to_owned(),
            held => format!(
                "a new backup must fit beside the kept ones, so lower --keep below {held}, or enlarge the volume"
            ),
        }
    }
}

fn fits_pattern(name: &str) -> bool {
    let fits = |(got, want): (char, char)| got == want || (want == '0' && got.is_ascii_digit());
    name.len() == PATTERN.len() && name.chars().zip(PATTERN.chars()).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_clusters_keep_all_backups_or_on_request_the_newest() {
        let time = |day: usize| UNIX_EPOCH + Duration::from_secs(day as u64 * 86_400);
        let cluster_of = |path: &Path| fs::read_to_string(path).ok()?.parse().ok().map(ClusterId);
        // The saving cluster is 9.
        for (clusters, prunes_other_clusters, want_spared, want_left) in [
            (["9", "9", "9", "9", "9"], false, vec![], 2),
            (["1", "1", "9", "9", "9"], false, vec![1, 0], 4),
            (["9", "9", "1", "1", "9"], false, vec![3, 2], 4),
            (["junk", "9", "9", "junk", "9"], false, vec![3, 0], 4),
            (["1", "1", "9", "9", "9"], true, vec![1], 3),
            (["1", "1", "1", "1", "9"], true, vec![], 2),
            (["1", "2", "junk", "9", "9"], true, vec![1, 0], 4),
            (["9", "9", "9", "junk", "junk"], true, vec![2], 3),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let retention = Retention {
                directory: directory.path(),
                prefix: "quorate",
                keep: 2,
                prunes_other_clusters,
            };
            for (day, cluster) in clusters.iter().enumerate() {
                fs::write(retention.path_at(time(day)), cluster).unwrap();
            }
            let want_spared = Vec::from_iter(want_spared.into_iter().map(|day| retention.name_at(time(day))));
            assert_eq!(
                retention.prune_by(ClusterId(9), time(9), cluster_of).unwrap(),
                want_spared,
                "{clusters:?}"
            );
            assert_eq!(retention.list(time(9)).unwrap().len(), want_left, "{clusters:?}");
        }
    }

    #[test]
    fn prune_keeps_the_newest_backups_later_ones_and_unrelated_files() {
        let time = |day: u64| UNIX_EPOCH + Duration::from_secs(day * 86_400);
        for (now, keep, want) in [
            (4, 2, vec![3, 4]),
            (4, 9, vec![1, 2, 3, 4]),
            (1, 2, vec![1, 2, 3, 4]),
            (3, 1, vec![3, 4]),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let retention = Retention {
                directory: directory.path(),
                prefix: "quorate",
                keep,
                prunes_other_clusters: false,
            };
            let day = |day| retention.name_at(time(day));
            assert_eq!(day(1), "quorate-19700102T000000Z.snap");
            let others = [
                "etcd.db".to_owned(),
                "quorate-monday.snap".to_owned(),
                day(0).replace("quorate", "other"),
                day(0).replace("quorate", "quorate-other"),
                day(now) + ".tmp",
            ];
            for name in (1..=4).map(day).chain(others.clone()) {
                fs::write(directory.path().join(name), "").unwrap();
            }
            retention
                .prune_by(ClusterId(1), time(now), |_| Some(ClusterId(1)))
                .unwrap();
            let entries = fs::read_dir(directory.path()).unwrap();
            let mut remaining: Vec<_> = entries
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                .collect();
            let mut want: Vec<_> = want.into_iter().map(day).chain(others).collect();
            remaining.sort();
            want.sort();
            assert_eq!(remaining, want, "day {now}, keep {keep}");
        }
    }
}

//! Checks that every acknowledged write was applied exactly once.
//!
//! Every write of the benchmark takes an id from the cluster's single counter and returns it: half of the
//! writes allocate an id, and the other half create a partition with that id. No other client takes ids
//! during a round. So each id between the one allocated before the round and the one allocated after it must
//! belong to exactly one acknowledged write:
//!
//! - An id returned to two writes means that one write was lost and its id reused.
//! - An id returned to no write means that a write was applied more often than it was acknowledged.
//!
//! Each acknowledged partition must also be listed with its id. A failed write may or may not have been
//! applied, so it may explain one such id, and its partition may be listed.
//!
//! For etcd, each key is put once, and the key's version shows how often the put was applied.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Anomalies {
    /// Acknowledged writes that are missing.
    pub(crate) lost: u64,
    /// How many times writes were applied again after the first time.
    pub(crate) duplicated: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AckedWrite {
    pub(crate) id: u64,
    pub(crate) partition: Option<String>,
}

/// The writes of a round, and the cluster's state afterwards.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) acked: Vec<AckedWrite>,
    /// The partition of each failed write, or `None` if the write creates no partition.
    pub(crate) failed: Vec<Option<String>>,
    /// An id allocated before the first write.
    pub(crate) id_before: u64,
    /// An id allocated after the last write.
    pub(crate) id_after: u64,
    /// The name and id of each partition that the cluster lists.
    pub(crate) listed: Vec<(String, u64)>,
}

impl History {
    pub(crate) fn check(&self) -> Anomalies {
        let listed: BTreeMap<&str, u64> = self
            .listed
            .iter()
            .map(|(partition, id)| (partition.as_str(), *id))
            .collect();
        let mut returned = BTreeSet::new();
        let mut lost = 0;
        for write in &self.acked {
            let is_in_range = self.id_before < write.id && write.id < self.id_after;
            let is_unique = returned.insert(write.id);
            let is_listed = write
                .partition
                .as_deref()
                .is_none_or(|partition| listed.get(partition) == Some(&write.id));
            lost += u64::from(!(is_in_range && is_unique && is_listed));
        }
        let allocated = self.id_after.saturating_sub(self.id_before).saturating_sub(1);
        let explained = returned
            .range(self.id_before + 1..self.id_after.max(self.id_before + 1))
            .count()
            + self.failed.len();
        let acked = self.acked.iter().filter_map(|write| write.partition.as_deref());
        let failed = self.failed.iter().filter_map(Option::as_deref);
        let expected: BTreeSet<&str> = acked.chain(failed).collect();
        let unexpected = self
            .listed
            .iter()
            .filter(|(partition, _)| !expected.contains(partition.as_str()))
            .count() as u64;
        let repeated = (self.listed.len() - listed.len()) as u64;
        Anomalies {
            lost,
            duplicated: allocated
                .saturating_sub(explained as u64)
                .max(unexpected + repeated),
        }
    }
}

/// Checks etcd: each acknowledged key must exist, and a version above 1 means that its put was duplicated.
pub(crate) fn check_versions<'a>(
    acked: impl Iterator<Item = &'a [u8]>,
    versions: &BTreeMap<Vec<u8>, i64>,
) -> Anomalies {
    let lost = acked.filter(|key| !versions.contains_key(*key)).count() as u64;
    let duplicated = versions
        .values()
        .map(|version| u64::try_from(version - 1).unwrap_or(0))
        .sum();
    Anomalies { lost, duplicated }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_counts_lost_and_duplicated_writes() {
        struct Case<'a> {
            name: &'a str,
            /// The id and partition of each acknowledged write. "" means that it created no partition.
            acked: &'a [(u64, &'a str)],
            failed: &'a [&'a str],
            listed: &'a [(&'a str, u64)],
            want: (u64, u64), // The numbers of lost and duplicated writes.
        }
        // Ids 10 and 14 were allocated before and after the round, so 11, 12 and 13 must be accounted for.
        let cases = [
            Case {
                name: "every write applied once",
                acked: &[(11, "a"), (12, ""), (13, "c")],
                failed: &[],
                listed: &[("a", 11), ("c", 13)],
                want: (0, 0),
            },
            Case {
                name: "writes acknowledged in any order",
                acked: &[(13, "c"), (12, ""), (11, "a")],
                failed: &[],
                listed: &[("c", 13), ("a", 11)],
                want: (0, 0),
            },
            Case {
                name: "an id returned to no write",
                acked: &[(11, ""), (13, "")],
                failed: &[],
                listed: &[],
                want: (0, 1),
            },
            Case {
                name: "a failed write explains an unreturned id",
                acked: &[(11, ""), (13, "")],
                failed: &[""],
                listed: &[],
                want: (0, 0),
            },
            Case {
                name: "a failed write that was executed",
                acked: &[(11, ""), (13, "")],
                failed: &["b"],
                listed: &[("b", 12)],
                want: (0, 0),
            },
            Case {
                name: "an id returned to two writes",
                acked: &[(11, ""), (12, ""), (12, ""), (13, "")],
                failed: &[],
                listed: &[],
                want: (1, 0),
            },
            Case {
                name: "one write lost and another duplicated",
                acked: &[(11, ""), (11, ""), (13, "")],
                failed: &[],
                listed: &[],
                want: (1, 1),
            },
            Case {
                name: "an acknowledged partition is not listed",
                acked: &[(11, "a"), (12, ""), (13, "c")],
                failed: &[],
                listed: &[("a", 11)],
                want: (1, 0),
            },
            Case {
                name: "a partition is listed with the wrong id",
                acked: &[(11, "a"), (12, ""), (13, "")],
                failed: &[],
                listed: &[("a", 12)],
                want: (1, 0),
            },
            Case {
                name: "a partition that no write created",
                acked: &[(11, ""), (12, ""), (13, "")],
                failed: &[],
                listed: &[("x", 13)],
                want: (0, 1),
            },
            Case {
                name: "an id returned again after the round",
                acked: &[(11, ""), (12, ""), (13, ""), (14, "")],
                failed: &[],
                listed: &[],
                want: (1, 0),
            },
        ];
        let partition = |partition: &str| (!partition.is_empty()).then(|| partition.to_owned());
        for case in cases {
            let history = History {
                acked: case
                    .acked
                    .iter()
                    .map(|(id, name)| AckedWrite {
                        id: *id,
                        partition: partition(name),
                    })
                    .collect(),
                failed: case.failed.iter().map(|name| partition(name)).collect(),
                id_before: 10,
                id_after: 14,
                listed: case
                    .listed
                    .iter()
                    .map(|(partition, id)| ((*partition).to_owned(), *id))
                    .collect(),
            };
            let (lost, duplicated) = case.want;
            assert_eq!(history.check(), Anomalies { lost, duplicated }, "{}", case.name);
        }
    }

    #[test]
    fn empty_round_has_no_anomalies() {
        let history = History {
            id_before: 10,
            id_after: 11,
            ..History::default()
        };
        assert_eq!(history.check(), Anomalies::default());
    }

    #[test]
    fn key_versions_reveal_lost_and_duplicated_puts() {
        type Case<'a> = (&'a str, &'a [&'a str], &'a [(&'a str, i64)], (u64, u64));
        let cases: &[Case] = &[
            (
                "every write applied once",
                &["a", "b"],
                &[("a", 1), ("b", 1)],
                (0, 0),
            ),
            ("a lost put", &["a", "b"], &[("b", 1)], (1, 0)),
            ("a put applied three times", &["a"], &[("a", 3)], (0, 2)),
            (
                "an unacknowledged key may exist",
                &["a"],
                &[("a", 1), ("b", 1)],
                (0, 0),
            ),
        ];
        for (name, acked, versions, (lost, duplicated)) in cases {
            let versions = versions
                .iter()
                .map(|(key, version)| (key.as_bytes().to_vec(), *version))
                .collect();
            let got = check_versions(acked.iter().map(|key| key.as_bytes()), &versions);
            assert_eq!(
                got,
                Anomalies {
                    lost: *lost,
                    duplicated: *duplicated
                },
                "{name}"
            );
        }
    }
}

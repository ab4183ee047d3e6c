//! Splits the query nodes (workers) among the replicas of one collection.
//!
//! No worker serves two replicas of a collection, because its failure would affect both. Each replica gets
//! its share of the workers before anything is assigned, so the first replica cannot take them all. With at
//! least as many zones as replicas, each zone serves one replica, so a zone outage leaves the others intact.
//! A replica with less than half of its share takes workers from the largest replica, even across zones.

use std::collections::BTreeMap;

use quorate_coordinator::QueryReplicaId;

/// A worker that may serve a replica of the collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate<'a> {
    pub(crate) zone: &'a str,
    /// The replica that the worker currently serves, if any.
    pub(crate) serves: Option<QueryReplicaId>,
}

/// Returns the replica that each of `candidates` belongs to. `replicas` must be in ascending order.
/// `rotation` selects the replica that wins ties; it differs between collections, so that leftover workers do
/// not always go to the first replicas.
pub(crate) fn split_workers(
    candidates: &[Candidate<'_>],
    replicas: &[QueryReplicaId],
    rotation: u64,
) -> Vec<Option<QueryReplicaId>> {
    let count = replicas.len();
    if count == 0 {
        return vec![None; candidates.len()];
    }
    let first = (rotation % count as u64) as usize;
    let mut allocation = Allocation {
        // The index in `replicas` for each candidate.
        replica_of: candidates
            .iter()
            .map(|candidate| replicas.binary_search(&candidate.serves?).ok())
            .collect(),
        counts: vec![0; count],
        order: (first..count).chain(0..first).collect(),
    };
    for replica in allocation.replica_of.iter().flatten() {
        allocation.counts[*replica] += 1;
    }
    let mut zones: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, candidate) in candidates.iter().enumerate() {
        zones.entry(candidate.zone).or_default().push(index);
    }
    if zones.len() >= count {
        let mut zones: Vec<_> = zones.into_values().collect();
        zones.sort_by_key(|zone| std::cmp::Reverse(zone.len()));
        zones.iter().for_each(|zone| allocation.allocate_zone(zone));
    } else {
        allocation.allocate(0..candidates.len());
    }
    allocation.rebalance(candidates);
    allocation
        .replica_of
        .iter()
        .map(|replica| Some(replicas[(*replica)?]))
        .collect()
}

struct Allocation {
    replica_of: Vec<Option<usize>>,
    counts: Vec<usize>,
    /// The order in which replicas win ties.
    order: Vec<usize>,
}

impl Allocation {
    fn smallest(&self) -> usize {
        let smallest = self
            .order
            .iter()
            .copied()
            .min_by_key(|replica| self.counts[*replica]);
        smallest.expect("there is a replica")
    }

    fn assign(&mut self, index: usize, replica: usize) {
        if let Some(before) = self.replica_of[index].replace(replica) {
            self.counts[before] -= 1;
        }
        self.counts[replica] += 1;
    }

    /// Gives each unallocated worker to the replica that has the fewest.
    fn allocate(&mut self, candidates: impl Iterator<Item = usize>) {
        for index in candidates {
            if self.replica_of[index].is_none() {
                self.assign(index, self.smallest());
            }
        }
    }

    /// Gives a zone's unallocated workers to the replica that has the most workers in that zone, or, if none
    /// has any, to the smallest replica.
    fn allocate_zone(&mut self, zone: &[usize]) {
        let mut in_zone = vec![0; self.counts.len()];
        for replica in zone.iter().filter_map(|index| self.replica_of[*index]) {
            in_zone[replica] += 1;
        }
        let dominant = self.order.iter().copied().max_by_key(|replica| in_zone[*replica]);
        let owner = dominant.filter(|replica| in_zone[*replica] > 0);
        let owner = owner.unwrap_or_else(|| self.smallest());
        for &index in zone {
            if self.replica_of[index].is_none() {
                self.assign(index, owner);
            }
        }
    }

    /// Moves workers from the largest replica to each replica with less than half of its share. Prefers
    /// workers that have no assignments of the collection yet, then the last (newest) in `candidates`.
    fn rebalance(&mut self, candidates: &[Candidate<'_>]) {
        let share = candidates.len() / self.counts.len();
        loop {
            let smallest = self.smallest();
            let largest = self
                .order
                .iter()
                .copied()
                .max_by_key(|replica| self.counts[*replica]);
            let largest = largest.expect("there is a replica");
            let (fewest, most) = (self.counts[smallest], self.counts[largest]);
            if fewest >= share.div_ceil(2).max(1) || most < fewest + 2 {
                return;
            }
            let donors = (0..candidates.len()).filter(|index| self.replica_of[*index] == Some(largest));
            let index = donors.max_by_key(|index| (candidates[*index].serves.is_none(), *index));
            self.assign(index.expect("the largest replica has workers"), smallest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses workers such as `a1 a- b2`: a zone (`_` for none), then the replica served (`-` for none).
    fn candidates(text: &str) -> Vec<Candidate<'_>> {
        text.split_whitespace()
            .map(|word| {
                let (zone, serves) = word.split_at(word.len() - 1);
                Candidate {
                    zone: zone.trim_matches('_'),
                    serves: serves.parse().ok().map(QueryReplicaId),
                }
            })
            .collect()
    }

    #[test]
    fn workers_are_split_among_replicas() {
        let cases: &[(&str, &str, u64, &str)] = &[
            ("no workers", "", 2, ""),
            ("no replicas", "_- _-", 0, "- -"),
            ("a single replica gets all workers", "_- _1 _-", 1, "1 1 1"),
            ("equal shares", "_- _- _- _-", 2, "1 2 1 2"),
            ("more replicas than workers", "_- _-", 3, "1 2"),
            (
                "a worker keeps the replica that it serves",
                "_2 _2 _- _-",
                2,
                "2 2 1 1",
            ),
            (
                "a new worker goes to the smallest replica",
                "_1 _1 _2 _-",
                2,
                "1 1 2 2",
            ),
            ("one zone per replica", "a- a- b- b-", 2, "1 1 2 2"),
            (
                "the whole third zone goes to one replica",
                "a- a- b- b- c- c-",
                2,
                "1 1 2 2 1 1",
            ),
            (
                "a zone stays with the replica that it serves",
                "a2 a- b- b-",
                2,
                "2 2 1 1",
            ),
            ("too few zones for all replicas", "a- a- b- b-", 3, "1 2 3 1"),
            (
                "replica 1 had all workers, and gives one up",
                "_1 _1 _1 _1",
                2,
                "1 1 1 2",
            ),
            (
                "replica 2 is below half its share, and gains a worker",
                "_1 _1 _1 _1 _1 _1 _1 _2",
                2,
                "1 1 1 1 1 1 2 2",
            ),
            (
                "half a share is enough",
                "_1 _1 _1 _1 _1 _1 _2 _2",
                2,
                "1 1 1 1 1 1 2 2",
            ),
            (
                "an unused worker moves before one that serves",
                "a1 a- a1 b1",
                2,
                "1 2 1 1",
            ),
            ("a replica that no longer exists", "_9 _1", 2, "2 1"),
        ];
        for (name, workers, replicas, want) in cases {
            let replicas: Vec<_> = (1..=*replicas).map(QueryReplicaId).collect();
            let split = split_workers(&candidates(workers), &replicas, 0);
            let show = |replica: &Option<QueryReplicaId>| {
                replica.map_or_else(|| "-".to_owned(), |replica| replica.to_string())
            };
            let labels: Vec<_> = split.iter().map(show).collect();
            assert_eq!(labels.join(" "), *want, "{name}");
        }
    }

    #[test]
    fn leftover_workers_go_to_a_different_replica_for_each_collection() {
        let replicas = [QueryReplicaId(1), QueryReplicaId(2)];
        for rotation in 0..4 {
            let split = split_workers(&candidates("_- _- _-"), &replicas, rotation);
            let first = replicas[(rotation % 2) as usize];
            assert_eq!(split.iter().filter(|replica| **replica == Some(first)).count(), 2);
        }
    }
}

//! Splits the query nodes (workers) among the replicas of one collection.
//!
//! No worker serves two replicas of a collection, because its failure would affect both. Each replica gets
//! its share of the workers before anything is assigned, so the first replica cannot take them all. With at
//! least as many zones as replicas, each zone serves one replica, so a zone outage leaves the others intact.
//! A replica with less than half of its share takes workers from the largest replica, even across zones.
//!
//! What the workers serve now is only the starting point, so the result is as even as a fresh split, and needs
//! few moves.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_coordinator::QueryReplicaId;

/// A worker that may serve a replica of the collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate<'a> {
    pub(crate) zone: &'a str,
    /// The replica that the worker currently serves, if any.
    pub(crate) serves: Option<QueryReplicaId>,
    /// The worker keeps failing, or serves a replica of another group. It still belongs to a replica, so that it
    /// can be tried, but does not count towards its share.
    pub(crate) is_unavailable: bool,
}

/// Returns the replica that each of `candidates` belongs to. The earlier of `replicas` wins a tie.
pub(crate) fn split_workers(
    candidates: &[Candidate<'_>],
    replicas: &[QueryReplicaId],
) -> Vec<Option<QueryReplicaId>> {
    if replicas.is_empty() {
        return vec![None; candidates.len()];
    }
    let position = |candidate: &Candidate<'_>| replicas.iter().position(|id| Some(*id) == candidate.serves);
    let mut allocation = Allocation {
        serves: candidates.iter().map(position).collect(),
        replica_of: vec![None; candidates.len()],
        counts: vec![0; replicas.len()],
    };
    let (unavailable, working): (Vec<_>, Vec<_>) =
        (0..candidates.len()).partition(|index| candidates[*index].is_unavailable);
    let mut zones: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for index in &working {
        zones.entry(candidates[*index].zone).or_default().push(*index);
    }
    if zones.len() >= replicas.len() {
        let mut zones: Vec<_> = zones.values().map(Vec::as_slice).collect();
        zones.sort_by_key(|zone| Reverse(zone.len()));
        allocation.allocate(zones.iter().copied());
        while allocation.trade_zones(&zones).is_some() {}
        quorate_types::planted_bug!(ZonesStayMixed => for index in &working {
            if let Some(replica) = allocation.serves[*index] {
                allocation.assign(&[*index], replica);
            }
        });
        allocation.top_up((working.len() / replicas.len()).div_ceil(2));
    } else {
        allocation.allocate(working.chunks(1));
        allocation.top_up(usize::MAX);
    }
    allocation.allocate(unavailable.chunks(1));
    // A failing worker is better than none.
    for index in unavailable.into_iter().rev() {
        let smallest = allocation.best_replica(|replica| allocation.counts[replica]);
        let is_spare = allocation.replica_of[index].is_some_and(|own| allocation.counts[own] > 1);
        if is_spare && allocation.counts[smallest] == 0 {
            allocation.assign(&[index], smallest);
        }
    }
    allocation
        .replica_of
        .iter()
        .map(|replica| Some(replicas[(*replica)?]))
        .collect()
}

/// Workers and replicas are named by their indexes.
struct Allocation {
    serves: Vec<Option<usize>>,
    replica_of: Vec<Option<usize>>,
    counts: Vec<usize>,
}

impl Allocation {
    fn best_replica<K: Ord>(&self, cost: impl Fn(usize) -> K) -> usize {
        (0..self.counts.len())
            .min_by_key(|replica| cost(*replica))
            .expect("there is a replica")
    }

    fn assign(&mut self, workers: &[usize], replica: usize) {
        for index in workers {
            if let Some(before) = self.replica_of[*index].replace(replica) {
                self.counts[before] -= 1;
            }
            self.counts[replica] += 1;
        }
    }

    fn serving(&self, workers: &[usize], replica: usize) -> isize {
        workers
            .iter()
            .filter(|index| self.serves[**index] == Some(replica))
            .count()
            .cast_signed()
    }

    /// Gives each set of workers to the replica that most of them serve, or else to the smallest.
    fn allocate<'a>(&mut self, sets: impl Iterator<Item = &'a [usize]>) {
        let (used, unused): (Vec<_>, Vec<_>) =
            sets.partition(|set| set.iter().any(|index| self.serves[*index].is_some()));
        for set in used.into_iter().chain(unused) {
            let owner = self.best_replica(|replica| (-self.serving(set, replica), self.counts[replica]));
            self.assign(set, owner);
        }
    }

    /// Gives the smallest replica another zone, perhaps in exchange for one of its own. That moves much data, so
    /// it must gain more than a quarter, which the restart of one worker in a large zone does not bring about.
    fn trade_zones(&mut self, zones: &[&[usize]]) -> Option<()> {
        let smallest = self.best_replica(|replica| self.counts[replica]);
        let fewest = self.counts[smallest];
        let mut trades = Vec::new();
        for &taken in zones {
            let donor = self.replica_of[taken[0]]?;
            if 4 * (self.counts[donor] - 1) <= 5 * fewest {
                continue;
            }
            let own = zones
                .iter()
                .copied()
                .filter(|zone| self.replica_of[zone[0]] == Some(smallest));
            for given in own.chain([&[][..]]) {
                let gain = taken.len().saturating_sub(given.len());
                let least = (fewest + gain).min(self.counts[donor] - gain);
                if 4 * least > 5 * fewest {
                    let moved = self.serving(taken, donor) - self.serving(taken, smallest)
                        + self.serving(given, smallest)
                        - self.serving(given, donor);
                    trades.push((Reverse(least), moved, taken, given, donor));
                }
            }
        }
        let (_, _, taken, given, donor) = trades.into_iter().min()?;
        self.assign(taken, smallest);
        self.assign(given, donor);
        Some(())
    }

    /// Moves workers from the largest replica to each replica with fewer than `enough`. Prefers workers that
    /// already serve the receiver, then those that serve nothing, then the last (newest).
    fn top_up(&mut self, enough: usize) {
        loop {
            let smallest = self.best_replica(|replica| self.counts[replica]);
            let largest = self.best_replica(|replica| Reverse(self.counts[replica]));
            if self.counts[smallest] >= enough || self.counts[largest] < self.counts[smallest] + 2 {
                return;
            }
            let donors = (0..self.serves.len()).filter(|index| self.replica_of[*index] == Some(largest));
            let index = donors.max_by_key(|index| {
                (
                    self.serves[*index] == Some(smallest),
                    self.serves[*index].is_none(),
                )
            });
            self.assign(&[index.expect("the largest replica has workers")], smallest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses workers such as `a1 a- b2`: a zone (`_` for none, `!` if failing), then the replica served (`-` for none).
    fn candidates(text: &str) -> Vec<Candidate<'_>> {
        text.split_whitespace()
            .map(|word| {
                let (zone, serves) = word.split_at(word.len() - 1);
                Candidate {
                    zone: zone.trim_matches('_'),
                    serves: serves.parse().ok().map(QueryReplicaId),
                    is_unavailable: zone == "!",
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
            ("replica 1 had all workers", "_1 _1 _1 _1", 2, "1 1 2 2"),
            ("two small zones match a large one", "a1 a1 b- c1", 2, "1 1 2 2"),
            ("a zone has returned", "a1 a2 b- b-", 2, "1 1 2 2"),
            ("zones are exchanged", "a1 a1 b1 b1 c2 d2", 2, "2 2 1 1 1 2"),
            (
                "a small zone borrows an unused worker",
                "a1 a- a1 a1 a1 b2",
                2,
                "1 2 1 1 1 2",
            ),
            ("and keeps it", "a1 a2 a1 a- a1 b2", 2, "1 2 1 1 1 2"),
            ("a failing worker does not count", "_1 _1 !2", 2, "1 2 2"),
            ("a failing worker is better than none", "!1 _1", 2, "2 1"),
            ("also if all are failing", "!1 !1", 2, "1 2"),
            ("an outage changes nothing", "!1 !1 !2", 2, "1 1 2"),
            ("a replica that no longer exists", "_9 _1", 2, "2 1"),
        ];
        for (name, workers, replicas, want) in cases {
            let replicas: Vec<_> = (1..=*replicas).map(QueryReplicaId).collect();
            let split = split_workers(&candidates(workers), &replicas);
            let show = |replica: &Option<QueryReplicaId>| {
                replica.map_or_else(|| "-".to_owned(), |replica| replica.to_string())
            };
            let labels: Vec<_> = split.iter().map(show).collect();
            assert_eq!(labels.join(" "), *want, "{name}");
        }
    }
}

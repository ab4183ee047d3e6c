//! Splits the query nodes among the replicas of one collection.
//!
//! No worker serves two replicas of a collection, because its failure would affect both. Each replica gets its
//! share of the workers before anything is assigned, so the first cannot take them all. With at least as many
//! zones as replicas, each zone serves one replica, so a zone outage leaves the others intact. A replica with
//! less than half of its share takes workers from the largest, even across zones.

use std::collections::BTreeMap;

use quorate_machine::QueryReplicaId;

/// A worker that may serve a replica of the collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate<'a> {
    /// Where it runs; may be empty.
    pub(crate) zone: &'a str,
    /// The replica that it has something of.
    pub(crate) serves: Option<QueryReplicaId>,
}

/// The replica that each of `candidates` is for. `replicas` ascend, and `turn` says which of them comes first among equals: it differs
/// between collections, so that odd workers do not always fall to the first replicas.
pub(crate) fn divide(
    candidates: &[Candidate<'_>],
    replicas: &[QueryReplicaId],
    turn: u64,
) -> Vec<Option<QueryReplicaId>> {
    let count = replicas.len();
    if count == 0 {
        return vec![None; candidates.len()];
    }
    let first = (turn % count as u64) as usize;
    let mut allocation = Allocation {
        // In places among `replicas`.
        to: candidates
            .iter()
            .map(|candidate| replicas.binary_search(&candidate.serves?).ok())
            .collect(),
        counts: vec![0; count],
        order: (first..count).chain(0..first).collect(),
    };
    for place in allocation.to.iter().flatten() {
        allocation.counts[*place] += 1;
    }
    let mut zones: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, candidate) in candidates.iter().enumerate() {
        zones.entry(candidate.zone).or_default().push(at);
    }
    if zones.len() >= count {
        let mut zones: Vec<_> = zones.into_values().collect();
        zones.sort_by_key(|zone| std::cmp::Reverse(zone.len()));
        zones.iter().for_each(|zone| allocation.hand_out_zone(zone));
    } else {
        allocation.hand_out(0..candidates.len());
    }
    allocation.even_out(candidates);
    allocation
        .to
        .iter()
        .map(|place| Some(replicas[(*place)?]))
        .collect()
}

struct Allocation {
    to: Vec<Option<usize>>,
    counts: Vec<usize>,
    /// Who comes first among equals.
    order: Vec<usize>,
}

impl Allocation {
    fn poorest(&self) -> usize {
        let poorest = self.order.iter().copied().min_by_key(|place| self.counts[*place]);
        poorest.expect("there is a replica")
    }

    fn give(&mut self, at: usize, place: usize) {
        if let Some(before) = self.to[at].replace(place) {
            self.counts[before] -= 1;
        }
        self.counts[place] += 1;
    }

    /// One by one, each to whom has the fewest.
    fn hand_out(&mut self, candidates: impl Iterator<Item = usize>) {
        for at in candidates {
            if self.to[at].is_none() {
                self.give(at, self.poorest());
            }
        }
    }

    /// All to whom has the most of the zone already, or else to whom has the fewest workers.
    fn hand_out_zone(&mut self, zone: &[usize]) {
        let mut there = vec![0; self.counts.len()];
        for place in zone.iter().filter_map(|at| self.to[*at]) {
            there[place] += 1;
        }
        let settled = self.order.iter().copied().max_by_key(|place| there[*place]);
        let owner = settled.filter(|place| there[*place] > 0);
        let owner = owner.unwrap_or_else(|| self.poorest());
        for &at in zone {
            if self.to[at].is_none() {
                self.give(at, owner);
            }
        }
    }

    /// Takes from whom has the most for whom has less than half of its share: first who has nothing of the collection yet, then
    /// the youngest.
    fn even_out(&mut self, candidates: &[Candidate<'_>]) {
        let share = candidates.len() / self.counts.len();
        loop {
            let poorest = self.poorest();
            let richest = self.order.iter().copied().max_by_key(|place| self.counts[*place]);
            let richest = richest.expect("there is a replica");
            let (has, most) = (self.counts[poorest], self.counts[richest]);
            if has >= share.div_ceil(2).max(1) || most < has + 2 {
                return;
            }
            let theirs = (0..candidates.len()).filter(|at| self.to[*at] == Some(richest));
            let at = theirs.max_by_key(|at| (candidates[*at].serves.is_none(), *at));
            self.give(at.expect("it has some"), poorest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a1 a- b2`: workers by zone and by the replica that they serve.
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
    fn workers_are_divided() {
        let cases: &[(&str, &str, u64, &str)] = &[
            ("nobody is there", "", 2, ""),
            ("no replicas", "_- _-", 0, "- -"),
            ("one replica has all", "_- _1 _-", 1, "1 1 1"),
            ("equal shares", "_- _- _- _-", 2, "1 2 1 2"),
            ("more replicas than workers", "_- _-", 3, "1 2"),
            ("who serves stays", "_2 _2 _- _-", 2, "2 2 1 1"),
            ("the newest fill up the poorest", "_1 _1 _2 _-", 2, "1 1 2 2"),
            ("a zone each", "a- a- b- b-", 2, "1 1 2 2"),
            (
                "the third zone goes to one of them whole",
                "a- a- b- b- c- c-",
                2,
                "1 1 2 2 1 1",
            ),
            ("a zone that is settled goes on so", "a2 a- b- b-", 2, "2 2 1 1"),
            ("too few zones for all replicas", "a- a- b- b-", 3, "1 2 3 1"),
            ("the first one had taken all", "_1 _1 _1 _1", 2, "1 1 1 2"),
            (
                "a second worker follows the first",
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
            ("who is free goes before who serves", "a1 a- a1 b1", 2, "1 2 1 1"),
            ("a replica that is no more", "_9 _1", 2, "2 1"),
        ];
        for (name, has, replicas, want) in cases {
            let replicas: Vec<_> = (1..=*replicas).map(QueryReplicaId).collect();
            let divided = divide(&candidates(has), &replicas, 0);
            let show = |replica: &Option<QueryReplicaId>| {
                replica.map_or_else(|| "-".to_owned(), |replica| replica.to_string())
            };
            let words: Vec<_> = divided.iter().map(show).collect();
            assert_eq!(words.join(" "), *want, "{name}");
        }
    }

    #[test]
    fn odd_workers_fall_to_another_replica_of_another_collection() {
        let replicas = [QueryReplicaId(1), QueryReplicaId(2)];
        for turn in 0..4 {
            let divided = divide(&candidates("_- _- _-"), &replicas, turn);
            let first = replicas[(turn % 2) as usize];
            assert_eq!(divided.iter().filter(|has| **has == Some(first)).count(), 2);
        }
    }
}

//! Chooses a client's cluster when its seeds may lead to several, as after a replica's address was reused.
//!
//! Each seed has one vote. More than half of the seeds decide at once. Otherwise more than half of those that have
//! responded decide, once the others have failed or [`SEED_WAIT`] has passed. Such a choice is overruled if more
//! than half of the seeds name one other cluster before half of them have confirmed it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::id::ClusterId;

/// How long silent seeds are waited for, from the first response.
pub const SEED_WAIT: Duration = Duration::from_secs(1);

/// The seeds' responses, and the cluster that they have chosen.
#[derive(Debug, Clone)]
pub struct SeedVote {
    seeds: BTreeSet<String>,
    /// The last cluster that each seed has named. A seed that fails keeps its vote, so a restart breaks no tie.
    votes: BTreeMap<String, ClusterId>,
    /// The seeds that have neither responded nor failed, until the wait is over.
    awaited: BTreeSet<String>,
    chosen: Option<ClusterId>,
    is_confirmed: bool,
    overruled_by: Option<ClusterId>,
}

impl SeedVote {
    /// A vote among these addresses.
    pub fn new(seeds: impl IntoIterator<Item = String>) -> Self {
        let seeds = BTreeSet::from_iter(seeds);
        Self {
            awaited: seeds.clone(),
            seeds,
            votes: BTreeMap::new(),
            chosen: None,
            is_confirmed: false,
            overruled_by: None,
        }
    }

    /// Records the cluster at `address`, or `None` for a failure. Returns whether that is a new disagreement.
    pub fn record(&mut self, address: &str, cluster: Option<ClusterId>) -> bool {
        if !self.seeds.contains(address) {
            return false;
        }
        self.awaited.remove(address);
        let is_new =
            cluster.is_some_and(|cluster| self.votes.insert(address.to_owned(), cluster) != Some(cluster));
        self.count();
        is_new && self.votes.values().any(|vote| Some(*vote) != cluster)
    }

    /// Stops waiting for silent seeds.
    pub fn end_wait(&mut self) {
        self.awaited.clear();
        self.count();
    }

    /// Whether no cluster is chosen yet, and a seed is still waited for.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.chosen.is_none() && !self.awaited.is_empty()
    }

    /// Never changes once it is set.
    #[must_use]
    pub fn chosen(&self) -> Option<ClusterId> {
        self.chosen
    }

    /// The cluster of the seeds' majority, if the chosen one has turned out to be wrong.
    #[must_use]
    pub fn overruled_by(&self) -> Option<ClusterId> {
        self.overruled_by
    }

    /// Whether further responses can change nothing.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.is_confirmed || self.overruled_by.is_some()
    }

    /// Lists the seeds' clusters, for a message.
    #[must_use]
    pub fn describe(&self) -> String {
        let votes = self.votes.iter();
        let votes = Vec::from_iter(votes.map(|(seed, cluster)| format!("{seed} is in cluster {cluster}")));
        votes.join(", ")
    }

    fn count(&mut self) {
        if self.is_final() {
            return;
        }
        let votes_for = |cluster: ClusterId| self.votes.values().filter(|vote| **vote == cluster).count();
        let majority_of = |voters: usize| {
            self.votes
                .values()
                .copied()
                .find(|vote| 2 * votes_for(*vote) > voters)
        };
        let voters = if self.awaited.is_empty() {
            self.votes.len()
        } else {
            self.seeds.len()
        };
        let Some(chosen) = self.chosen.or(majority_of(voters)) else {
            return;
        };
        let is_confirmed = 2 * votes_for(chosen) >= self.seeds.len();
        let overruled_by = majority_of(self.seeds.len()).filter(|majority| *majority != chosen);
        (self.chosen, self.is_confirmed, self.overruled_by) = (Some(chosen), is_confirmed, overruled_by);
    }
}

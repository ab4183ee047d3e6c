//! Checks the owners of pool items: each token has one run, tokens rise, and strict owners never overlap.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct OwnerChecker {
    items: BTreeMap<String, Runs>,
    pub(crate) starts: u32,
}

#[derive(Debug, Default)]
struct Runs {
    started: BTreeSet<u64>,
    running: BTreeSet<u64>,
    listed: u64,
}

impl OwnerChecker {
    /// A worker that is not strict may get its order after the item has moved on, so its starts have no order.
    pub(crate) fn start(&mut self, item: &str, token: u64, is_strict: bool) -> Result<(), String> {
        self.starts += 1;
        let runs = self.items.entry(item.to_owned()).or_default();
        if is_strict && (!runs.running.is_empty() || runs.started.last() > Some(&token)) {
            return Err(format!("{item} started with token {token}, despite {runs:?}"));
        }
        if !runs.started.insert(token) {
            return Err(format!("{item} started twice with token {token}"));
        }
        runs.running.insert(token);
        Ok(())
    }

    pub(crate) fn stop(&mut self, item: &str, token: u64) {
        self.items
            .entry(item.to_owned())
            .or_default()
            .running
            .remove(&token);
    }

    /// Checks a token from one of a sequence of listings.
    pub(crate) fn listed(&mut self, item: &str, token: u64) -> Result<(), String> {
        let before = std::mem::replace(&mut self.items.entry(item.to_owned()).or_default().listed, token);
        if token < before {
            return Err(format!("{item} was listed with token {token} after {before}"));
        }
        Ok(())
    }

    pub(crate) fn is_running(&self, item: &str, token: u64) -> bool {
        self.items
            .get(item)
            .is_some_and(|runs| runs.running.contains(&token))
    }
}

/// Returns whether the checker gives the right results for a known history.
pub(crate) fn passes_self_test() -> bool {
    let mut owners = OwnerChecker::default();
    let overlap = [2, 3].map(|token| owners.start("k", token, true).is_ok());
    owners.stop("k", 2);
    let later = [1, 2, 3].map(|token| owners.start("k", token, true).is_ok());
    let listed = [3, 2].map(|token| owners.listed("k", token).is_ok());
    (overlap, later, listed) == ([true, false], [false, false, true], [true, false])
}

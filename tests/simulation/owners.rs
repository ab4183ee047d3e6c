//! Checks the owners of pool items: each token has one run, tokens rise, exclusive owners never overlap, and nothing
//! is accepted from a former owner.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct OwnerChecker {
    items: BTreeMap<String, Runs>,
    pub(crate) starts: u32,
    pub(crate) reports: u32,
    pub(crate) accepted_writes: u32,
    pub(crate) rejected_writes: u32,
}

#[derive(Debug, Default)]
struct Runs {
    started: BTreeSet<u64>,
    running: BTreeSet<u64>,
    listed: u64,
    /// The highest token that had started before an acknowledged delete was sent.
    deleted: u64,
}

impl OwnerChecker {
    /// A worker that allows an overlap may get its order after the item has moved on, so its starts have no order.
    pub(crate) fn start(&mut self, item: &str, token: u64, is_exclusive: bool) -> Result<(), String> {
        self.starts += 1;
        let runs = self.items.entry(item.to_owned()).or_default();
        if is_exclusive && (!runs.running.is_empty() || runs.started.last() > Some(&token)) {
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

    /// The tokens with which a handler has started, from the newest.
    pub(crate) fn tokens(&self, item: &str) -> impl Iterator<Item = u64> {
        let runs = self.items.get(item).into_iter();
        runs.flat_map(|runs| runs.started.iter().rev().copied())
    }

    /// Records an acknowledged delete, which was sent after a handler had started with `token`.
    pub(crate) fn deleted(&mut self, item: &str, token: u64) {
        let runs = self.items.entry(item.to_owned()).or_default();
        runs.deleted = runs.deleted.max(token);
    }

    /// The tokens up to this one are of former owners. It rests only on what handlers and clients have seen.
    pub(crate) fn last_former(&self, item: &str) -> u64 {
        let replaced = self.tokens(item).next().unwrap_or(0).saturating_sub(1);
        replaced.max(self.items.get(item).map_or(0, |runs| runs.deleted))
    }

    pub(crate) fn is_running(&self, item: &str, token: u64) -> bool {
        self.items
            .get(item)
            .is_some_and(|runs| runs.running.contains(&token))
    }
}

/// Checks the token of something that the leader has accepted. `last_former` is from before it was read or proposed.
pub(crate) fn check_accepted(what: &str, item: &str, token: u64, last_former: u64) -> Result<(), String> {
    if token <= last_former {
        return Err(format!(
            "a former owner's {what} was accepted: {item} with token {token}, although {last_former} had ended"
        ));
    }
    Ok(())
}

/// Returns whether the checker gives the right results for a known history.
pub(crate) fn passes_self_test() -> bool {
    let mut owners = OwnerChecker::default();
    let overlap = [2, 3].map(|token| owners.start("k", token, true).is_ok());
    owners.stop("k", 2);
    let later = [1, 2, 3].map(|token| owners.start("k", token, true).is_ok());
    let listed = [3, 2].map(|token| owners.listed("k", token).is_ok());
    let accepts =
        |owners: &OwnerChecker, token| check_accepted("write", "k", token, owners.last_former("k")).is_ok();
    let replaced = [2, 3].map(|token| accepts(&owners, token));
    owners.deleted("k", 3);
    let deleted = [3, 4].map(|token| accepts(&owners, token));
    (overlap, later, listed) == ([true, false], [false, false, true], [true, false])
        && [replaced, deleted] == [[false, true]; 2]
}

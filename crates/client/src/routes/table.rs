//! The local copy of a pool's routes.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use quorate_api::v1;
use tokio::time::Instant;

use crate::error::Error;

/// The worker on which an item is ready.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Owner {
    /// The item's key.
    pub key: String,
    /// The worker's name.
    pub name: String,
    /// The address that the worker has given; empty if it has given none.
    pub address: String,
    /// The item's fencing token, which is higher for each later owner.
    pub token: u64,
}

#[derive(Debug)]
enum Entry {
    /// The worker's name and address, and the token.
    Ready(Arc<(String, String)>, u64),
    Unserved,
    Deleted,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    items: BTreeMap<String, Entry>,
    /// `None` until the first snapshot is complete.
    pub(super) current_at: Option<Instant>,
    /// Why the last stream ended, unless the table has been current since.
    pub(super) error: Option<Error>,
}

impl Table {
    pub(super) fn has(&self, key: &str) -> bool {
        self.items.contains_key(key)
    }

    pub(super) fn token(&self, key: &str) -> Option<u64> {
        match self.items.get(key)? {
            Entry::Ready(_, token) => Some(*token),
            _ => None,
        }
    }

    pub(super) fn owner(&self, key: &str) -> Option<Owner> {
        let Entry::Ready(worker, token) = self.items.get(key)? else {
            return None;
        };
        let (name, address) = (**worker).clone();
        Some(Owner {
            key: key.to_owned(),
            name,
            address,
            token: *token,
        })
    }

    /// The key and the token of each item under `prefix` that has a ready owner, by key.
    pub(super) fn ready_under(&self, prefix: &str) -> impl Iterator<Item = (&str, u64)> {
        let from_prefix = self
            .items
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix
            .take_while(move |(key, _)| key.starts_with(prefix))
            .filter_map(|(key, entry)| match entry {
                Entry::Ready(_, token) => Some((key.as_str(), *token)),
                _ => None,
            })
    }

    pub(super) fn apply(&mut self, changes: Changes, current: bool) {
        if changes.snapshot {
            self.items = changes.items;
        } else {
            for (key, entry) in changes.items {
                match entry {
                    Entry::Deleted => self.items.remove(&key),
                    entry => self.items.insert(key, entry),
                };
            }
        }
        if current || self.current_at.is_none() {
            (self.current_at, self.error) = (Some(Instant::now()), None);
        }
    }
}

/// The responses since the last position.
#[derive(Default)]
pub(super) struct Changes {
    snapshot: bool,
    items: BTreeMap<String, Entry>,
}

impl Changes {
    pub(super) fn add(&mut self, response: v1::WatchRoutesResponse) {
        if response.snapshot {
            self.snapshot = true;
            self.items.clear();
        }
        for owner in response.owners {
            let worker = Arc::new((owner.name, owner.address));
            for item in owner.items {
                self.items
                    .insert(item.key, Entry::Ready(Arc::clone(&worker), item.token));
            }
        }
        self.items
            .extend(response.unserved.into_iter().map(|key| (key, Entry::Unserved)));
        for key in response.deleted {
            if self.snapshot {
                self.items.remove(&key);
            } else {
                self.items.insert(key, Entry::Deleted);
            }
        }
    }
}

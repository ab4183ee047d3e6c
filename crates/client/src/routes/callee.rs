//! [`Callee`]: the owners to which a call may go.

use std::fmt;

use quorate_host::entropy;

use super::table::{Owner, Table};

/// The key and the token of an owner that a call has tried.
pub(super) type Tried = (String, u64);

#[derive(Clone, Copy)]
pub(super) enum Callee<'a> {
    /// The owner of the item with this key.
    Item(&'a str),
    /// The owner of any item whose key has this prefix.
    AnyUnder(&'a str),
}

impl Callee<'_> {
    /// Whether the call should stop waiting for the response of this owner.
    pub(super) fn gives_up(self, table: &Table, (key, token): &Tried, is_idempotent: bool) -> bool {
        match self {
            Self::Item(_) => table.token(key) > Some(*token) || !table.has(key),
            Self::AnyUnder(prefix) => {
                is_idempotent
                    && table.token(key) != Some(*token)
                    && table.ready_under(prefix).next().is_some()
            }
        }
    }
}

/// A random ready owner that has not failed.
pub(super) fn choose(table: &Table, prefix: &str, failed: &[Tried]) -> Option<Owner> {
    let has_failed = |ready: &(&str, u64)| failed.iter().any(|(key, token)| (key.as_str(), *token) == *ready);
    let untried = Vec::from_iter(table.ready_under(prefix).filter(|ready| !has_failed(ready)));
    let index = entropy::random_u64().checked_rem(untried.len() as u64)?;
    table.owner(untried[index as usize].0)
}

impl fmt::Display for Callee<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Item(key) => write!(formatter, "{key:?}"),
            Self::AnyUnder(prefix) => write!(formatter, "an item under {prefix:?}"),
        }
    }
}

//! Converts between etcd's messages and the state machine's types. This module does no I/O.
//!
//! A malformed request is a `BadRequest`. The checks are etcd's, in its order, so a request with two mistakes
//! gets the same error as in etcd. Out-of-range values, such as a negative limit or an unknown compare, mean
//! what they mean in etcd. Checks that depend on the state belong to the state machine.

pub(crate) mod alarm;
pub(crate) mod auth;
mod compare;
pub(crate) mod header;
pub(crate) mod lease;
pub(crate) mod maintenance;
pub(crate) mod member;
mod overlap;
pub(crate) mod request;
pub(crate) mod response;

/// Converts to the `i64` that etcd's messages use even for numbers that are never negative. Saturates.
pub(crate) fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Converts a field in which etcd treats zero and all negative numbers as unset.
pub(crate) fn to_u64(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

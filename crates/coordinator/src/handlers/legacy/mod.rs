//! The health rules of feature levels 11 to 13. Old log entries depend on them, so they never change.

pub(super) mod blame;
pub(super) mod crash;
pub(super) mod search;
mod search_delays;

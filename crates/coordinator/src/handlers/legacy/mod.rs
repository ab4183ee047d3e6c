//! The health rules of feature levels 11 and 12. Old log entries depend on them, so they never change.

pub(super) mod blame;
pub(super) mod crash;

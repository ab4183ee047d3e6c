//! Membership changes: forwarded to the leader, and applied there one at a time.

pub(crate) mod forward;
pub(crate) mod manager;
pub(crate) mod publisher;

//! Reads of the state, by domain. A lookup costs O(log n), and a page costs in proportion to its rows.
//!
//! A read is rejected if an object that it names does not exist, or if its page request is invalid.

mod copies;
mod elected_roles;
pub(crate) mod health;
mod metadata;
pub(crate) mod pools;
pub(crate) mod relisted;
mod routes;
pub(crate) mod runs;
mod sessions;
mod targets;
pub(crate) mod transitions;
mod vector;
mod work;
pub(crate) mod worker_updates;

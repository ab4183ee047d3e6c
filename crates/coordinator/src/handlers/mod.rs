//! Handlers of commands that change several tables. `dispatch` routes each command to its handler.
//!
//! A handler returns a reply or a rejection. A rejection discards its writes.

pub(crate) mod assign;
mod copies;
mod crash;
pub(crate) mod dispatch;
mod edit;
mod health;
pub(crate) mod id;
pub(crate) mod job;
mod legacy;
mod payload;
pub(crate) mod pool;
pub(crate) mod report;
pub(crate) mod session;
pub(crate) mod target;
mod timeout;
pub(crate) mod timestamp;
pub(crate) mod vector;
mod verdict;

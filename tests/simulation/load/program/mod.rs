//! An embedding program with a view, a leader task and a service, which keeps accounts and parent-child rows.

mod bad_transactions;
pub(super) mod client;
pub(super) mod replica;
mod service;
mod tables;

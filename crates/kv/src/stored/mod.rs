//! The stored form of transactions and of changes to users and roles.

mod auth;
mod txn;

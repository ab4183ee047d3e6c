//! Tests of commands that go through the log, with their feature levels and their callers.

mod alarm;
mod kv_auth;
mod kv_lease;
mod kv_txn;

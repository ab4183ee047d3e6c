//! Tests of etcd commands and transactions as the state machine applies them, including feature level and permission checks.

mod alarm;
mod checked_txn;
mod kv_auth;
mod kv_lease;
mod kv_txn;

//! Tests of etcd commands as the state machine applies them, including feature level and permission checks.

mod alarm;
mod kv_auth;
mod kv_lease;
mod kv_txn;

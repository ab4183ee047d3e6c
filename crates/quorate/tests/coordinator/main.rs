//! Whole coordinators in one process, over real sockets, talked to by the real client and by hand.
#![allow(clippy::unwrap_used, missing_docs)]

mod access;
mod bad_input;
mod catalog;
mod cluster;
mod etcd;
mod etcd_auth;
mod etcd_operators;
mod examples;
mod health;
mod hostile;
mod http;
mod lifecycle;
mod login;
mod once;
mod proxy;
mod redirect;
mod sessions;
mod snapshots;
mod stale;
mod timestamps;
mod tls;
mod views;
mod watch;
mod work;
mod writes;

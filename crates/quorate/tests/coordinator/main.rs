//! Tests whole coordinators in one process, over real sockets, through the Rust client and through raw gRPC
//! and HTTP.
#![allow(clippy::unwrap_used, missing_docs)]

mod access;
mod bad_input;
mod catalog;
mod client_cert;
mod cluster;
mod config_file;
mod console;
mod etcd;
mod etcd_auth;
mod etcd_operators;
mod examples;
mod gateway;
mod health;
mod hostile;
mod http;
mod joining;
mod lifecycle;
mod login;
mod once;
mod proxy;
mod redirect;
mod roles;
mod sessions;
mod slow_links;
mod snapshots;
mod stale;
mod stale_names;
mod timestamps;
mod tls;
mod views;
mod watch;
mod work;
mod writes;

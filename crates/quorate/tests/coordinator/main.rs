//! Tests whole coordinators in one process, over real sockets, through the Rust client and through raw gRPC
//! and HTTP.
#![allow(clippy::unwrap_used, missing_docs)]
#![allow(deprecated, reason = "the checks inspect `Coordinator::replica`")]

mod access;
mod assignments;
mod bad_input;
mod catalog;
mod catalog_cache;
mod client_cert;
mod cluster;
mod config_file;
mod console;
mod etcd;
mod etcd_auth;
mod etcd_operators;
mod examples;
mod first_election;
mod gateway;
mod health;
mod hostile;
mod http;
mod joining;
mod lifecycle;
mod login;
mod old_images;
mod permissions;
mod redirect;
mod released_api;
mod request_ids;
mod roles;
mod routes;
mod sessions;
mod shard_views;
mod slow_disks;
mod slow_links;
mod snapshots;
mod stale_dns;
mod stale_reads;
mod standbys;
mod timestamps;
mod tls;
mod watch;
mod writes;

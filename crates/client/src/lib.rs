//! The Rust client for Quorate's native API (`quorate.v1`), used by workers, the command line and the
//! benchmarks.
//!
//! - Given one reachable address, the client discovers the cluster and follows leader changes.
//! - It retries transient errors until the call's deadline.
//! - Each write is applied at most once, however often it is retried. If the outcome of a write is unknown,
//!   [`Error::Unavailable`] reports that.
//! - A [`Session`] survives leader changes.
//! - A [`Watch`] delivers every change once and in order.
//!
//! Requests and responses are the `quorate.v1` messages, re-exported as [`v1`]. The client fills in their
//! request ids. It does not cache reads, except in the [`Catalog`].
//!
//! ```no_run
//! # async fn example() -> Result<(), quorate_client::Error> {
//! use quorate_client::{Client, v1};
//!
//! let client = Client::connect(["quorate-0:2379", "quorate-1:2379", "quorate-2:2379"])?;
//! let created = client
//!     .root()
//!     .create_database(v1::CreateDatabaseRequest { name: "books".to_owned(), ..Default::default() })
//!     .await?;
//! println!("database {}", created.database_id);
//! client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! The client uses tokio's clock, a [`quorate_host::Network`] and [`quorate_host::entropy`], so the same code
//! runs in the deterministic simulation.

mod assignments;
mod builder;
mod call;
mod catalog;
mod client;
mod cluster;
mod core;
mod credentials;
mod data;
mod deadline;
mod deprecated;
mod error;
mod handle;
mod ids;
mod indexes;
mod leader_channel;
mod login;
mod methods;
mod pages;
mod pool;
mod pool_health;
mod pool_policy;
mod pool_worker;
mod query;
mod range_batcher;
mod request_ids;
mod roles;
mod root;
mod routes;
mod session;
mod snapshots;
mod stale;
mod status_text;
mod timers;
mod timestamps;
mod token_renewal;
mod topology;
mod transport;
mod watch;
mod worker;
mod workers;
mod write_request;
mod writes;

/// Compiles the examples in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

pub use quorate_api::v1;
pub use quorate_types::{ClusterId, Timestamp};

pub use quorate_tls::ClientFiles as TlsFiles;

pub use assignments::{Place, Shard, ShardView, ViewedSegment};
pub use builder::Builder;
pub use catalog::{Catalog, CatalogCollection, CatalogStatus};
pub use client::Client;
pub use cluster::Cluster;
pub use credentials::Credentials;
pub use data::Data;
pub use deprecated::*;
pub use error::{Error, Outcome};
pub use ids::Ids;
pub use indexes::Indexes;
pub use leader_channel::LeaderChannel;
pub use pool::Pool;
pub use pool_worker::{
    HandlerTest, Item, ItemCopy, ItemGuard, PoolWorker, PoolWorkerBuilder, PoolWorkerMonitor, PoolWorkerState,
};
pub use query::Query;
pub use roles::{Campaign, Candidate, Grant, ROLE_TTL_DEFAULT, RoleState, Roles};
pub use root::Root;
pub use routes::{Owner, Routes};
pub use session::{OpenSession, Session, SessionState, Sessions};
pub use snapshots::{SnapshotDownload, Snapshots};
pub use stale::{Stale, StaleRoot};
pub use timestamps::Timestamps;
pub use topology::Leader;
pub use watch::{OnCompaction, Watch, WatchItem};
pub use worker::{Fence, HandlerError, Progress, Taken, Worker, WorkerBuilder, WorkerState};
pub use workers::Workers;
pub use write_request::DeduplicatedWrite;
pub use writes::{PendingWrite, Writes};

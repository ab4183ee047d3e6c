//! Quorate is a coordinator with replicated metadata, whose workers are redirected to the leader. This crate is the
//! Rust client for those workers, and for any other caller. The crate `quorate` builds the coordinator itself.
//!
//! - Given one reachable address, the [`Client`] discovers the cluster, and follows redirects to each new leader.
//! - It retries transient errors until the call's deadline.
//! - Each write is applied at most once, however often it is retried. If the outcome of a write is unknown,
//!   [`Error::Unavailable`] reports that.
//! - A worker keeps its work when the leader changes.
//!
//! # Call your coordinator
//!
//! Give [`Client::leader_channel`] to the client that tonic has generated for your service, such as
//! `CounterClient::new(client.leader_channel().with_request_ids())`. Its calls then go to whichever replica leads.
//! With [request ids](LeaderChannel::with_request_ids), it also resends a call that a failover has interrupted.
//!
//! # Pools and routes
//!
//! A [`Pool`] is a set of work items, such as shards. The leader gives each item to one [worker](Worker::pool), and
//! moves it if that worker fails. [`Routes`] is a local table of the items' owners, for programs that send them requests.
//!
//! ```no_run
//! use quorate_client::{Client, Error, Worker};
//! # async fn serve(_: &str, _: &[u8], _: u64) -> Result<(), quorate_client::HandlerError> { Ok(()) }
//! # async fn fetch(_: String, _: u64) -> std::io::Result<String> { Ok(String::new()) }
//!
//! // Each worker process runs the handler once for each item that it owns. `serve` is your code.
//! async fn worker(client: &Client) -> Result<(), Error> {
//!     Worker::pool(client, "shards", "worker-1")
//!         .address("10.0.0.7:8080")
//!         .run(|item| async move {
//!             item.ready();
//!             // The token is higher for each new owner, so your storage can reject a former one.
//!             serve(&item.key, &item.payload, item.token).await
//!         })
//!         .await
//! }
//!
//! // Another process adds an item, and sends a request to its owner. `fetch` is your code.
//! async fn router() -> Result<String, Error> {
//!     let client = Client::connect(["quorate-0:2379", "quorate-1:2379", "quorate-2:2379"])?;
//!     let pool = client.pool("shards");
//!     pool.put("eu-1", "s3://bucket/eu-1", 1).await?; // key, payload, weight
//!     let routes = pool.routes().await?; // Open the table once, and share it.
//!     routes.call_idempotent("eu-1", |owner| fetch(owner.address, owner.token)).await
//! }
//! ```
//!
//! # Further uses
//!
//! ## Roles
//!
//! [`Roles`] elects one holder among the candidates for a name, for a service that must be active on one host only.
//! `quorate run` uses it to replace keepalived.
//!
//! ```no_run
//! # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_client::RoleState;
//!
//! let candidate = client.roles().campaign("scheduler", "host-a").start().await?;
//! let mut state = candidate.state();
//! loop {
//!     let current = *state.borrow_and_update();
//!     match current {
//!         RoleState::Standby => {}
//!         // Each renewal extends the deadline. All work must have stopped by then.
//!         RoleState::Active(grant) => println!("work under {} until {:?}", grant.token, grant.deadline),
//!         RoleState::Stopping(grant) | RoleState::Lost(grant) => {
//!             // Stop all work first: the successor starts as soon as the role is released.
//!             candidate.release(grant.token);
//!         }
//!     }
//!     state.changed().await?;
//! }
//! # }
//! ```
//!
//! ## A vector database
//!
//! [`Root`], [`Data`], [`Query`] and [`Indexes`] are the services of a vector database. Their requests and responses
//! are the `quorate.v1` messages, re-exported as [`v1`], and the client fills in the request ids. A [`Session`]
//! survives leader changes, and a [`Watch`] delivers every change once and in order. The client caches no reads,
//! except in [`Routes`] and the [`Catalog`].
//!
//! ## etcd's API, and simulations
//!
//! For keys, leases and locks, use any etcd client with the same addresses.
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
mod environment;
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
mod pool_targets;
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

pub use quorate_api::{Target, v1};
pub use quorate_types::{ClusterId, Timestamp};

pub use quorate_tls::ClientFiles as TlsFiles;

pub use assignments::{Place, Shard, ShardView, ViewedSegment};
pub use builder::Builder;
pub use catalog::{Catalog, CatalogCollection, CatalogStatus};
pub use client::Client;
pub use cluster::Cluster;
pub use credentials::Credentials;
pub use data::Data;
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
pub use routes::{AttemptError, Owner, Routes};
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

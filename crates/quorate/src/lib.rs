//! Quorate is a coordinator with replicated metadata, whose workers are redirected to the leader. This crate runs its
//! replicas inside your own program, and the crate `quorate-client` connects your workers to them.
//!
//! Three or five replicas keep your tables in memory, and only the leader runs your gRPC handlers. When it crashes,
//! another replica takes over in milliseconds, because it has no lease to wait for and nothing to reload.
//!
//! # A table and a handler
//!
//! ```no_run
//! use quorate::{Call, Table};
//! use tonic::{Request, Response, Status};
//!
//! // tonic generates these two from your proto file.
//! #[derive(prost::Message)]
//! struct Name {
//!     #[prost(string)]
//!     name: String,
//! }
//! #[derive(prost::Message)]
//! struct Count {
//!     #[prost(uint64)]
//!     count: u64,
//! }
//!
//! const COUNTS: Table<u64> = Table::new("counts");
//!
//! // A method of your service. The transaction is serializable, so it needs no lock.
//! async fn add(request: Request<Name>) -> Result<Response<Count>, Status> {
//!     let name = &request.get_ref().name;
//!     let call = Call::of(&request)?;
//!     call.transact(|tx| {
//!         let count = tx.get(COUNTS, name)?.unwrap_or(0) + 1;
//!         tx.put(COUNTS, name, &count);
//!         Ok(Count { count })
//!     })
//!     .await
//! }
//! ```
//!
//! Add the service with [`Builder::leader_service`], and run it with [`Program::main`]. Followers redirect its calls,
//! and a client follows them with [`quorate_client::Client::leader_channel`]. The repository's README has this example
//! as a whole program, and `docs/build/tutorial.md` adds workers to one like it.
//!
//! | To | Use |
//! |---|---|
//! | Keep metadata | [`Table`], written in [`Call::transact`], and read on any replica through [`KeyStore`] |
//! | Give work to workers | [`Transaction::put_item`] |
//! | Derive queues and indexes | [`View`] |
//! | Run a background task on the leader | [`Builder::leader_task`] and [`LeaderGuard::transact`] |
//! | Get the flags, log and signals of `quorate serve` | [`Program`] |
//! | Test your coordinator | [`TestCoordinator`] and [`LocalCluster`] |
//!
//! # Further uses
//!
//! Every replica also serves the etcd API, the catalog of a vector database, and the elections with which
//! `quorate run` replaces keepalived. These need no code of yours; see `docs/choosing.md`.
//!
//! ## Commands, for an HTTP service
//!
//! If your clients cannot follow redirects, use a [`Command`]: a transaction that any replica can call through its
//! [`Handle`]. The leader runs it, and it takes effect at most once, also across a failover. This one never sells a
//! seat twice:
//!
//! ```no_run
//! use quorate::{Builder, Command, CommandError, Table, Transaction};
//! use serde::{Deserialize, Serialize};
//!
//! /// The number of tickets that each event has sold.
//! const SOLD: Table<u64> = Table::new("sold");
//! const BUY: Command<Order, u64, SoldOut> = Command::new("buy");
//!
//! #[derive(Serialize, Deserialize)]
//! struct Order {
//!     event: String,
//! }
//!
//! #[derive(Debug, Serialize, Deserialize)]
//! struct SoldOut;
//!
//! fn buy(tx: &mut Transaction, order: &Order) -> Result<u64, CommandError<SoldOut>> {
//!     let seat = tx.get(SOLD, &order.event)?.unwrap_or(0) + 1;
//!     if seat > 500 {
//!         return Err(CommandError::Rejected(SoldOut));
//!     }
//!     tx.put(SOLD, &order.event, &seat);
//!     Ok(seat)
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let builder = Builder::from_config_file("/etc/quorate/quorate.toml")?;
//! let coordinator = builder.command(BUY, buy).start().await?;
//! coordinator.ready().await?;
//!
//! // Give a clone of the handle to each request handler.
//! let handle = coordinator.handle();
//! let seat = handle.call(BUY, &Order { event: "opera".to_owned() }).await?;
//! let sold = handle.store().get(SOLD, "opera").await?.map_or(0, |row| row.value);
//! println!("you have seat {seat}, and {sold} are sold");
//! # Ok(())
//! # }
//! ```
//!
//! ## Start a replica yourself
//!
//! Without [`Program`], start a replica from a file as above, with [`ServeArgs::builder`], or as below. Your program
//! then handles signals and the `tracing` subscriber, and exits after [`Coordinator::fault`]. Several coordinators can
//! run in one process.
//!
//! ```no_run
//! use quorate::{AutoCompaction, Coordinator, MemberConfig, MemberName};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let replica = |name: &str| MemberConfig {
//!     name: MemberName::new(name).expect("a valid name"),
//!     client_address: format!("{name}.quorate:2379"),
//!     peer_address: format!("{name}.quorate:2380"),
//!     liveness_address: format!("{name}.quorate:2382"),
//! };
//! let coordinator = Coordinator::builder()
//!     .name("quorate-0")
//!     .replicas(["quorate-0", "quorate-1", "quorate-2"].map(replica))
//!     .data_dir("/var/lib/quorate/data")
//!     .secret_file("/etc/quorate/secret")
//!     .auto_compaction(Some(AutoCompaction::Periodic { retention: std::time::Duration::from_secs(60) }))
//!     .http("0.0.0.0:9091")
//!     .start()
//!     .await?;
//! coordinator.ready().await?;
//! // Run your program, then:
//! coordinator.shutdown().await;
//! # Ok(())
//! # }
//! ```

mod allocator;
mod application;
mod auth;
mod cancellation;
mod command;
mod config_file;
mod coordinator;
mod embedding;
mod error;
mod etcd_directory;
mod etcd_peers;
mod health;
mod huge_pages;
mod leader_guard;
mod leader_ids;
mod leader_items;
mod leader_pools;
mod leader_reports;
mod leader_run;
mod leader_task;
mod leader_transact;
mod lifetime;
mod listen;
mod lockout;
mod program;
mod queue;
mod quiet_log;
mod secrets;
mod service;
mod startup;
mod store;
mod supervision;
mod testing;
mod threads;
mod tls;
#[doc(hidden)]
pub mod unstable;
mod yielding;

pub use command::caller::Handle;
pub use command::definition::{Command, CommandError, NotExecuted};
pub use command::key::KeyScope;
pub use config_file::ConfigFileError;
pub use coordinator::{Builder, Coordinator};
pub use error::StartError;
pub use leader_guard::{LeaderGuard, NotLeading};
pub use leader_items::ItemSpec;
pub use leader_reports::ReportWatch;
pub use leader_task::TaskError;
pub use program::Program;
pub use program::local_cluster::{LocalCluster, LocalClusterBuilder};
pub use program::serve::ServeArgs;
pub use program::stderr::NonBlockingStderr;
pub use service::call::Call;
pub use service::caller::Caller;
pub use store::error::StoreError;
pub use store::handle::KeyStore;
pub use store::item_watch::ItemWatch;
pub use store::pool_watch::{ItemChange, PoolChanges, PoolWatch, WorkerChange};
pub use store::pool_workers::WorkerInfo;
pub use store::read_tables::ReadTables;
pub use store::snapshot::Snapshot;
pub use store::table::{Row, Table};
pub use store::transaction::Transaction;
pub use store::view::{View, ViewWatch};
pub use store::watch::{RowChange, TableWatch};
pub use store::worker_watch::WorkerWatch;
pub use testing::coordinator::TestCoordinator;

// What the guides, the examples and the documented methods need from other crates.
pub use quorate_client::Target;
pub use quorate_client::v1::{PoolItem, PoolPolicy};
pub use quorate_coordinator_api::Report;
pub use quorate_etcd::{EtcdVersion, LeasePolicy, LeasePolicyError};
pub use quorate_host::{Clock, Network, SystemClock, Tcp};
pub use quorate_replica::{
    AutoCompaction, ConfigError, Fault, Leader, Leadership, MemberConfig, Profile, Readiness, SnapshotEvery,
    Unavailable, UnknownProfile,
};
pub use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore, OpenError, Store};
pub use quorate_tls::{
    CertificateRules, ClientPortSettings as ClientPortTls, ReplicaFiles as TlsFiles, TlsError,
};
pub use quorate_types::{AddressError, MemberName, NameError, NodeId, Term, Timestamp, format_error_chain};

//! The etcd v3 API on top of a replica. An etcd client needs only a new address to use Quorate.
//!
//! Messages, checks and their order, error codes, error messages and headers are etcd's, because its clients
//! distinguish errors by their messages. Every replica serves every request, because those clients do not
//! follow redirects. A request is validated before it is proposed. Other crates execute transactions
//! (`quorate-machine`), replicate and forward them (`quorate-replica`), and provide listeners and TLS
//! (`quorate-server`, `quorate-tls`).
//!
//! Each layer imports only from itself and from those below it:
//!
//! | Layer | Modules |
//! |---|---|
//! | Assembly | `routes`, `settings` |
//! | Services built on other services | `lock` and `election`, and `concurrency`, the wait queue that they share |
//! | Services | `kv`, `watch`, `lease`, `cluster`, `maintenance`, `proxy_calls` |
//! | Shared by the services | `auth` (also a service), `large_response`, `standby`, and `gate`, which sends clients away from a cut-off replica |
//! | Interface to the replica | `replica_api`, `admin_api`, `snapshot_file` |
//! | Messages and errors, without I/O | `convert`, `error`, `rejection`, `version` |
//! | Request headers and limits | `deadline`, `require_leader`, `proxy`, `limits` |
//!
//! The differences from etcd are listed in docs/etcd/compatibility.md.

mod admin_api;
mod auth;
mod cluster;
mod concurrency;
mod convert;
mod deadline;
mod election;
mod error;
mod gate;
mod go_client;
mod kv;
mod large_response;
mod lease;
pub mod limits;
mod listings;
#[cfg(test)]
mod listings_tests;
mod lock;
mod maintenance;
pub mod proxy;
mod proxy_calls;
mod rejection;
mod replica_api;
mod require_leader;
mod rescue;
mod routes;
mod settings;
mod snapshot_file;
mod standby;
#[cfg(test)]
mod testing;
mod version;
mod watch;

pub use auth::{Right, TokenChecker};
pub use concurrency::queue::{Enqueued, Queue, QueueEntry};
pub use convert::member::Scheme;
pub use error::from_internal_call;
pub use go_client::GoLogin;
pub use lease::policy::{LeasePolicy, LeasePolicyError, ORPHAN_GRACE_MIN};
pub use rejection::Denied;
pub use routes::routes;
pub use settings::Settings;
pub use version::{ETCD_RELEASE, EtcdVersion};

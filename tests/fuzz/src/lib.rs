//! Fuzz targets.
//!
//! Each target takes arbitrary bytes, which Quorate may accept or reject, and panics if it finds a bug. Run
//! them with `cargo fuzz`; see README.md. A failing input becomes a test in the crate that has the bug.
//!
//! | Target | Input |
//! |---|---|
//! | [`entry`] | log entries |
//! | [`envelope`] | stored messages, and Raft's vote, log position and membership |
//! | [`snapshot`] | a snapshot file, raw or with valid checksums |
//! | [`etcd_snapshot()`] | an etcd snapshot file, or edits of a real one |
//! | [`request`] | raw messages to any method of either API, on a replica's client port |
//! | [`peer`] | raw messages to any method on a replica's peer port |
//! | [`config`] | the configuration file |
//! | [`consistency`] | random seeds that generate log entries; the resulting state must be consistent |
//! | [`keys`] | seeds of etcd transactions, checked against a naive model |
//! | [`catalog`] | seeds of catalog commands, checked against a naive model |

mod decoders;
mod etcd_snapshot;
#[path = "../../../crates/machine/tests/properties/generate.rs"]
mod generate;
#[path = "../../../crates/machine/tests/properties/generate_kv.rs"]
mod generate_kv;
mod generated;
mod input;
#[path = "../../../crates/machine/tests/properties/naive.rs"]
mod naive;
#[path = "../../../crates/machine/tests/properties/naive_catalog.rs"]
mod naive_catalog;
#[path = "../../../crates/machine/tests/properties/naive_kv.rs"]
mod naive_kv;
mod replica;

pub use decoders::{config, entry, envelope, snapshot};
pub use etcd_snapshot::etcd_snapshot;
pub use generated::{catalog, consistency, keys};
pub use replica::{peer, request};

/// A fuzz target, which takes arbitrary bytes and panics if it finds a bug.
pub type Target = fn(&[u8]);

/// Every target, with its name.
pub const TARGETS: [(&str, Target); 10] = [
    ("catalog", catalog),
    ("config", config),
    ("consistency", consistency),
    ("entry", entry),
    ("envelope", envelope),
    ("etcd_snapshot", etcd_snapshot),
    ("keys", keys),
    ("peer", peer),
    ("request", request),
    ("snapshot", snapshot),
];

//! What happens to bytes that nobody meant.
//!
//! Each target takes any bytes and panics when something is wrong; everything else, however strange, is refused or taken. libFuzzer
//! drives them with `cargo fuzz` (README.md beside this). An input that fails becomes a test in the crate that has the bug.
//!
//! | target | the bytes are |
//! |---|---|
//! | [`entry`] | entries of the log |
//! | [`envelope`] | what is written down: messages and openraft's small values |
//! | [`snapshot`] | a snapshot file, as it is or with its checksums put right |
//! | [`etcd_snapshot()`] | a snapshot file of etcd's, or edits of one |
//! | [`request`] | calls of any method of both APIs at a replica's public port, messages unread |
//! | [`peer`] | the same at the port for other replicas |
//! | [`config`] | the configuration file |
//! | [`laws`] | seeds of entries, whose state must fit together |
//! | [`keys`] | seeds of etcd's transactions, beside a naive model |
//! | [`catalog`] | seeds of commands of the catalog, beside a naive model |

mod bytes;
mod drawn;
mod etcd_snapshot;
#[path = "../../../crates/machine/tests/laws/generate.rs"]
mod generate;
#[path = "../../../crates/machine/tests/laws/generate_kv.rs"]
mod generate_kv;
#[path = "../../../crates/machine/tests/laws/naive.rs"]
mod naive;
#[path = "../../../crates/machine/tests/laws/naive_catalog.rs"]
mod naive_catalog;
#[path = "../../../crates/machine/tests/laws/naive_kv.rs"]
mod naive_kv;
mod node;
mod pipes;

pub use bytes::{config, entry, envelope, snapshot};
pub use drawn::{catalog, keys, laws};
pub use etcd_snapshot::etcd_snapshot;
pub use node::{peer, request};

/// Takes any bytes; panics when something is wrong.
pub type Target = fn(&[u8]);

/// Every target by its name.
pub const TARGETS: [(&str, Target); 10] = [
    ("catalog", catalog),
    ("config", config),
    ("entry", entry),
    ("envelope", envelope),
    ("etcd_snapshot", etcd_snapshot),
    ("keys", keys),
    ("laws", laws),
    ("peer", peer),
    ("request", request),
    ("snapshot", snapshot),
];

/// Cuts bytes into pieces: two bytes of length, then so many, or what there is.
fn pieces(mut data: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    while let [low, high, rest @ ..] = data {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (piece, after) = rest.split_at(length);
        pieces.push(piece);
        data = after;
    }
    pieces
}

//! Quorate's stored formats: the messages of `proto/quorate/format/v1`, Raft's metadata, and the envelope
//! around both.
//!
//! Equal values encode to equal bytes. Every later build reads what an earlier one wrote;
//! `tests/format/pinned` holds the bytes. Malformed bytes cause a descriptive error, never a panic.
//! `quorate-machine` interprets the values, and `quorate-store` adds files and checksums. The API crates
//! never import this one, so that a request cannot become a log entry by accident.

pub mod envelope;
pub mod raft;

/// The stored messages of package `quorate.format.v1`. The protos document each field.
#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/quorate.format.v1.rs"));
}

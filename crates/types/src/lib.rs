//! The basic types that all Quorate crates share: ids, log positions, members and limits.
//!
//! They are plain values with ordering, formatting and validation. This crate has no async code, I/O, clocks,
//! randomness or encodings. Stored encodings are in `quorate-format`, and wire encodings are in `quorate-api`
//! and the peer protocol of `quorate-replica`.

mod error_chain;
mod histogram;
mod id;
pub mod limits;
mod log_clock;
mod member;
mod position;
pub mod sabotage;
mod seed_vote;
mod sequences;
pub mod text;
mod timestamp;

pub use error_chain::format_error_chain;
pub use histogram::Histogram;
pub use id::{BootId, ClientId, ClusterId, Epoch, Incarnation, LogTime, NodeId, ParseIdError, Revision};
pub use log_clock::{ClockReadings, LogClock};
pub use member::{AddressError, Member, MemberName, NameError, check_address};
pub use position::{Index, Position, Term};
pub use seed_vote::{SEED_WAIT, SeedVote};
pub use sequences::SequenceTracker;
pub use timestamp::Timestamp;

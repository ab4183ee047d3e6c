//! Keeps leadership with a replica on which the program works.
//!
//! - `handover` transfers leadership, but only to a replica that can do better.
//! - `candidacy` keeps a leader priority from undoing that.

pub(crate) mod candidacy;
pub(crate) mod handover;
pub(crate) mod stuck_closure;

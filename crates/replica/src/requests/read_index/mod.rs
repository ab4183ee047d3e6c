//! Linearizable reads by ReadIndex (Raft thesis, section 6.4). No read depends on a clock or a leader lease.
//!
//! A read waits for a confirmation of the leadership that began after the read arrived, and then until the
//! leader's commit index is applied locally. One confirmation is in flight at a time, and all waiting reads
//! share the next confirmation.
//!
//! - The leader asks one follower for its vote ([`vote_check`]), or sends a round of heartbeats: [`barrier`].
//! - A follower asks the leader: [`follower`]. If the two are a majority, that exchange is the confirmation
//!   ([`two_node`], [`vote_dependent`]). Otherwise the leader uses its barrier.

pub(crate) mod barrier;
pub(crate) mod contact;
pub(crate) mod follower;
pub(crate) mod two_node;
mod vote_check;
pub(crate) mod vote_dependent;

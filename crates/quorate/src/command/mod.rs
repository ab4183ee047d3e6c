//! Commands: transactions that any replica calls in process, and that run on the leader.
//!
//! A call is a gRPC request that `quorate-server` forwards. Its transaction reads and writes the row that stores its
//! result, so two attempts cannot both commit.

pub(crate) mod caller;
pub(crate) mod definition;
mod fingerprint;
pub(crate) mod key;
pub(crate) mod key_quota;
pub(crate) mod leader;
pub(crate) mod results;
pub(crate) mod wire;

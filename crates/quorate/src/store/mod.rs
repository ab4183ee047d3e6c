//! The embedding program's own metadata: typed tables in the key store that the etcd API serves.

pub(crate) mod error;
pub(crate) mod handle;
pub(crate) mod pending;
pub(crate) mod pipeline;
pub(crate) mod proposal;
pub(crate) mod snapshot;
pub(crate) mod table;
pub(crate) mod transaction;
pub(crate) mod txn;
pub(crate) mod view;
pub(crate) mod watch;

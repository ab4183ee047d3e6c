//! The embedding program's own metadata: typed tables in the key store that the etcd API serves.

pub(crate) mod data_version;
pub(crate) mod error;
pub(crate) mod handle;
pub(crate) mod item_watch;
pub(crate) mod json;
pub(crate) mod peers;
pub(crate) mod pending;
mod permission;
pub(crate) mod pipeline;
mod pool_items;
pub(crate) mod pool_workers;
pub(crate) mod proposal;
pub(crate) mod quiet_tables;
mod read_set;
pub(crate) mod read_tables;
mod replaced;
mod shape;
pub(crate) mod snapshot;
pub(crate) mod swap;
pub(crate) mod sweep;
pub(crate) mod table;
pub(crate) mod transaction;
pub(crate) mod txn;
pub(crate) mod unknown_fields;
pub(crate) mod view;
mod view_updater;
pub(crate) mod watch;

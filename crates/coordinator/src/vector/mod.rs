//! The vector database's tables: the catalog, segments, indexes and loaded collections. Pools and the etcd
//! API use none of them.

pub(crate) mod catalog;
pub(crate) mod data;
pub(crate) mod index;
pub(crate) mod query;

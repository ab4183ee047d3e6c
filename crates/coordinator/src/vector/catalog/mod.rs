//! The catalog: databases, collections, partitions, aliases and channels, with Milvus' semantics.
//!
//! The rules follow Milvus 2.5 and 2.6 (`internal/proxy/{util,task}.go`, `internal/rootcoord/*.go`,
//! `pkg/common`, `configs/milvus.yaml`). Where those versions differ, each file
//! says which it follows. Milvus functions, struct fields, clustering keys and adding fields are unsupported.

pub(crate) mod alias;
pub(crate) mod channel;
pub(crate) mod collection;
pub(crate) mod database;
pub(crate) mod name;
pub(crate) mod partition;
pub(crate) mod properties;
pub(crate) mod row;
pub(crate) mod schema;

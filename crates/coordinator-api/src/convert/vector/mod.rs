//! Conversions of the vector database's messages.

pub(crate) mod assignment;
pub(super) mod catalog;
pub(super) mod data;
pub(super) mod garbage;
pub(super) mod index;
pub(super) mod query;
pub(super) mod schema;
pub(crate) mod segment_map;
pub(crate) mod selector;

//! The domains. Each handles its own commands, and keeps its tables private.
//!
//! A handler checks everything before it writes, and returns a reply or a rejection. A domain that needs
//! another's rows calls its functions, and never uses its tables.

pub(crate) mod alarm;
pub(crate) mod data;
pub(crate) mod follow;
pub(crate) mod id;
pub(crate) mod index;
pub(crate) mod kv;
pub(crate) mod pending_member;
pub(crate) mod query;
pub(crate) mod role;
pub(crate) mod root;
pub(crate) mod session;
pub(crate) mod timestamp;

//! The primitives that Quorate's replicated state is built from, for both the etcd store and the coordinator.
//!
//! A [`Keyspace`] holds rows with their history and digest. A [`Table`] gives some of its rows a type, and a
//! [`Txn`] buffers the writes of one command. The `stored_*` macros convert types to and from protobuf. The
//! crate uses no clock, randomness, threads, files or network.

#[macro_use]
mod coded_enum;
mod digest;
pub mod feature;
pub mod fencing;
mod inconsistency;
mod keyspace;
mod page;
mod parameter;
mod scope;
pub mod stored;
mod table;
mod table_tag;
mod txn;

pub use digest::DigestInput;
pub use inconsistency::Inconsistency;
pub use keyspace::Keyspace;
pub use keyspace::change_sets::{ChangeSets, HistoryIter};
pub use keyspace::cursor::Cursor;
pub use keyspace::history::{Compacted, History};
pub use keyspace::key::SharedKey;
pub use keyspace::packed::PackedRows;
pub use keyspace::row::{
    Change, ChangeList, ChangeSet, KeyspaceTag, Row, RowRef, RowWrite, Write, row_digest,
};
pub use keyspace::storage::{Put, RowStorage, ScannedKey, SharedRows};
pub use page::{Page, PageRequest};
pub use parameter::{
    InvalidParameter, ParameterRule, REJECTED_NAME_BYTES_MAX, ValueRule, check_count, check_length,
    check_range, truncated,
};
pub use scope::Scope;
pub use table::{FixedKey, Key, STORED_ROW_DECODES, ScopedName, Table, Value};
pub use table_tag::TableTag;
pub use txn::{Counters, Metadata, Rows, Txn};

//! The error returned by the audit, which checks that the replicated state is internally consistent.

/// An inconsistency that the audit found.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Inconsistency {
    /// A row belongs to no table, or does not decode.
    #[error("a row of {len} bytes under key {key:02x?} cannot be read")]
    Row {
        /// The key of the row.
        key: Vec<u8>,
        /// The length of its value.
        len: usize,
    },
    /// An index row points to the wrong object, or an object lacks its index row.
    #[error("the index row under key {key:02x?} does not match its object")]
    Index {
        /// The index row's key.
        key: Vec<u8>,
    },
    /// An object has a wrong count or list of its children, or its parent does not exist.
    #[error("{what} {id} is inconsistent with related rows")]
    Object {
        /// The kind of object.
        what: &'static str,
        /// The id of the object.
        id: u64,
    },
    /// A count or digest that is maintained incrementally differs from the recomputed value.
    #[error("the stored {what} differs from the recomputed value")]
    Recomputed {
        /// The name of the value.
        what: &'static str,
    },
    /// An id or an epoch (a fencing token) is above the counter that allocates them.
    #[error("the id or epoch {number} was never allocated")]
    Counter {
        /// The id or epoch.
        number: u64,
    },
}

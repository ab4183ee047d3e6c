//! Reads of the store: ranges, their cost, hashes, and the rows of large transaction results.

pub(crate) mod cost;
pub(crate) mod hash;
pub(crate) mod range;
pub(crate) mod rebuild;

//! Reads of the store: ranges, their cost, hashes, and rebuilding results that were too large to cache.

pub(crate) mod cost;
pub(crate) mod hash;
pub(crate) mod range;
pub(crate) mod rebuild;

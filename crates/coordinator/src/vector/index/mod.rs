//! The index coordinator: the indexes of collections, and their builds for every segment.
//!
//! For each index, a flushed segment has a build result or one build task, or needs no build. A result is
//! saved once, in the transaction that ends its task. A failed build is retried with backoff. If it is to blame,
//! it is set aside (below feature level 11: abandoned) and reported as failed. Altering the index
//! retries it. Newly written segments are indexed before the backlog of a new index,
//! so that a large collection does not delay others.
//!
//! `rules` validates indexes against fields, `definition` stores them, `build` keeps the tasks and results,
//! `dropped` keeps the names of files to delete, and `progress` serves reads.

pub(crate) mod audit;
pub(crate) mod build;
pub(crate) mod command;
pub(crate) mod definition;
pub(crate) mod dropped;
pub(crate) mod progress;
pub(crate) mod rules;
#[cfg(test)]
mod tests;

//! Tests that the stored formats keep their exact bytes, and that damaged input is rejected safely.
#![allow(clippy::unwrap_used)]

mod malformed;
mod pinned;

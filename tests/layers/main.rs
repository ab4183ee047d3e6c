//! Checks the layering: which crate may depend on which, and which module may import which.

mod crates;
mod imports;
mod modules;

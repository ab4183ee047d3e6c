//! Checks the layering: which crate may depend on which, and which module may import which, and which files a
//! crate may read.

mod crates;
mod features;
mod imports;
mod modules;
mod packages;
mod source;

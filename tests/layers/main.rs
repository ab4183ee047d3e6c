//! Checks the layering: which crate may depend on which, and which module may import which, and which files a
//! crate may read. It also rejects deprecated items.

mod crates;
mod deprecations;
mod feature_levels;
mod features;
mod imports;
mod modules;
mod packages;
mod source;

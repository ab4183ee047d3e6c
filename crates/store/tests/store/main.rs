//! Both stores, on disk and in memory: the same behaviour, beside a model, and with damaged files.
#![allow(clippy::unwrap_used, missing_docs)]

mod behaviour;
mod damage;
mod model;
mod permissions;
mod simulated;
#[path = "../support/mod.rs"]
mod support;

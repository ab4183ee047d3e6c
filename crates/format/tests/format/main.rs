//! The stored formats: their pinned bytes, and what decoding does with damaged input.
#![allow(clippy::unwrap_used)]

mod hostile;
mod pinned;

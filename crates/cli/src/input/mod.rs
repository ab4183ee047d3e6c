//! Parses what users type. An ordinary spelling gives the same result as the canonical one, and an ambiguous
//! one is an error.

pub(crate) mod address;
pub(crate) mod environment;
pub(crate) mod flags;
pub(crate) mod value;

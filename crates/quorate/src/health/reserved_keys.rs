//! The etcd keys through which the builds of a program agree. Their names and values are a stored format.

use std::ops::Bound::Included;
use std::sync::Arc;

use quorate_machine::StateImage;
use quorate_state::Row;

pub(crate) use quorate_server::tables::{DATA_VERSION, data_version};

/// Followed by a member's name: the build with which it last started.
pub(crate) const BUILDS: &str = "/quorate/builds/";
/// An operator writes any value to give up the undecodable rows that are older than that write.
pub(crate) const SKIP_UNDECODABLE: &str = "/quorate/skip-undecodable-rows";
/// Only a program that embeds a replica writes keys with these prefixes.
pub(crate) const PROGRAM_PREFIXES: [&str; 5] = [
    quorate_server::tables::PREFIX,
    "/quorate/commands/",
    "/quorate/responses/",
    BUILDS,
    DATA_VERSION,
];

pub(crate) fn reveals_program(key: &[u8]) -> bool {
    PROGRAM_PREFIXES
        .iter()
        .any(|prefix| key.starts_with(prefix.as_bytes()))
}

pub(crate) fn get(image: &StateImage, key: &str) -> Option<Arc<Row>> {
    let key = Included(key.as_bytes());
    image.kv_rows((key, key)).next().map(|(_, row)| Arc::clone(row))
}

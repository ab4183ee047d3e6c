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

pub(crate) fn get(image: &StateImage, key: &str) -> Option<Arc<Row>> {
    let key = Included(key.as_bytes());
    image.kv_rows((key, key)).next().map(|(_, row)| Arc::clone(row))
}

//! The etcd keys through which the builds of a program agree. Their names and values are a stored format.

use std::ops::Bound::Included;
use std::sync::Arc;

use quorate_machine::StateImage;
use quorate_state::Row;

/// The cluster's data version, in decimal. Absent means 0.
pub(crate) const DATA_VERSION: &str = "/quorate/data-version";
/// Followed by a member's name: the build with which it last started.
pub(crate) const BUILDS: &str = "/quorate/builds/";
/// An operator writes any value to give up the undecodable rows that are older than that write.
pub(crate) const SKIP_UNDECODABLE: &str = "/quorate/skip-undecodable-rows";

pub(crate) fn get(image: &StateImage, key: &str) -> Option<Arc<Row>> {
    let key = Included(key.as_bytes());
    image.kv_rows((key, key)).next().map(|(_, row)| Arc::clone(row))
}

/// `None` if the key has been overwritten with something else than a number.
pub(crate) fn data_version(image: &StateImage) -> Option<u32> {
    get(image, DATA_VERSION).map_or(Some(0), |row| serde_json::from_slice(&row.value).ok())
}

//! The etcd keys through which the builds of a program agree. Their names and values are a stored format.

use std::ops::Bound::Included;
use std::sync::Arc;

use quorate_machine::StateImage;
use quorate_state::Row;

pub(crate) use quorate_server::tables::{DATA_VERSION, data_version};

/// An operator writes any value to give up the undecodable rows that are older than that write.
pub(crate) const SKIP_UNDECODABLE: &str = "/quorate/skip-undecodable-rows";

/// Views and watches skip the undecodable rows that were written up to this revision.
pub(crate) fn skips_up_to(image: &StateImage) -> u64 {
    get(image, SKIP_UNDECODABLE.as_bytes()).map_or(0, |row| row.mod_revision.0)
}

pub(crate) fn get(image: &StateImage, key: &[u8]) -> Option<Arc<Row>> {
    let key = Included(key);
    image.kv_rows((key, key)).next().map(|(_, row)| Arc::clone(row))
}

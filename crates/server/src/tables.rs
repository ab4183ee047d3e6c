//! The sizes of an embedding program's tables, and its data version. The keys here are a stored format.

use std::ops::Bound::{Included, Unbounded};

use quorate_api::v1;
use quorate_machine::StateImage;
use quorate_types::limits::NAME_BYTES_MAX;

/// Followed by a table's name, a slash and a row's key.
pub const PREFIX: &str = "/tables/";
/// The cluster's data version, in decimal. Absent means 0.
pub const DATA_VERSION: &str = "/quorate/data-version";

const ROWS_BETWEEN_YIELDS: usize = 1_024;

/// `None` if the key has been overwritten with something else than a number.
#[must_use]
pub fn data_version(image: &StateImage) -> Option<u32> {
    let key = Included(DATA_VERSION.as_bytes());
    let row = image.kv_rows((key, key)).next();
    row.map_or(Some(0), |(_, row)| serde_json::from_slice(&row.value).ok())
}

/// Visits every row, because counters in the state would cost every write of every etcd client.
pub async fn measure(image: &StateImage, listed_max: usize) -> v1::ListTablesResponse {
    let mut listing = v1::ListTablesResponse {
        data_version: data_version(image),
        ..Default::default()
    };
    let mut current_table = None;
    let rows = image.kv_rows((Included(PREFIX.as_bytes()), Unbounded));
    for (number, (key, row)) in (1_usize..).zip(rows) {
        if number.is_multiple_of(ROWS_BETWEEN_YIELDS) {
            tokio::task::yield_now().await;
        }
        let Some(path) = key.strip_prefix(PREFIX.as_bytes()) else {
            break;
        };
        let Some(name) = table_name(path) else { continue };
        if current_table != Some(name) {
            current_table = Some(name);
            listing.total += 1;
            if listing.tables.len() < listed_max {
                listing.tables.push(empty_table(name));
            }
        }
        let is_listed = listing.total == listing.tables.len() as u64;
        if is_listed && let Some(table) = listing.tables.last_mut() {
            table.rows += 1;
            table.bytes += (key.len() + row.value.len()) as u64;
        }
    }
    listing
}

fn table_name(path: &[u8]) -> Option<&[u8]> {
    let length = path.iter().position(|byte| *byte == b'/')?;
    (length > 0).then(|| &path[..length])
}

fn empty_table(name: &[u8]) -> v1::TableSize {
    v1::TableSize {
        name: String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]).into_owned(),
        ..Default::default()
    }
}

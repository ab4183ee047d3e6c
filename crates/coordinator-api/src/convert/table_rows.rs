//! Builds a page of the rows of an embedding program's table.

use std::ops::Bound::{Excluded, Included, Unbounded};

use prost::Message;
use quorate_api::v1;
use quorate_machine::StateImage;
use quorate_server::tables::PREFIX;
use quorate_types::limits::PAGE_ROWS_MAX;

use super::Malformed;
use crate::limits::PAGE_BYTES_MAX;

pub(crate) fn check(request: &v1::ListTableRowsRequest) -> Result<(), Malformed> {
    if request.table.is_empty() || request.table.contains('/') {
        return Err(Malformed::new("table", "must be a name without a slash"));
    }
    Ok(())
}

pub(crate) fn page(image: &StateImage, request: &v1::ListTableRowsRequest) -> v1::ListTableRowsResponse {
    let table = format!("{PREFIX}{}/", request.table);
    let stored_key = |key: &[u8]| [table.as_bytes(), key].concat();
    let prefix = stored_key(&request.prefix);
    let after = request.after.as_deref().map(stored_key);
    let start = match &after {
        Some(after) if *after >= prefix => Excluded(after.as_slice()),
        _ => Included(prefix.as_slice()),
    };
    let rows_max = match request.rows {
        0 => PAGE_ROWS_MAX,
        rows => rows.min(PAGE_ROWS_MAX),
    };
    let (mut page, mut bytes) = (v1::ListTableRowsResponse::default(), 0);
    let stored = image.kv_rows((start, Unbounded));
    for (key, row) in stored.take_while(|(key, _)| key.starts_with(&prefix)) {
        let row = v1::TableRow {
            key: key[table.len()..].to_vec(),
            value: row.value.to_vec(),
            revision: row.mod_revision.0,
        };
        bytes += row.encoded_len();
        if page.rows.len() == rows_max as usize || (bytes > PAGE_BYTES_MAX && !page.rows.is_empty()) {
            page.more = true;
            break;
        }
        page.rows.push(row);
    }
    page
}

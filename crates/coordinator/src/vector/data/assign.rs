//! Reserves space in segments for the entities (rows) that a proxy will insert, like Milvus' AssignSegmentID.
//!
//! Each partition and shard has at most one growing segment, and its reservations never exceed its capacity.
//! Reserved rows may arrive until the reservation expires, and the segment cannot be flushed before then.
//! The coordinator does not check that the rows arrive.

use quorate_state::{check_count, check_range};
use quorate_types::LogTime;
use quorate_types::limits::{
    ROW_ASSIGNMENT_TTL_MS, ROW_ASSIGNMENTS_PER_REQUEST_MAX, ROWS_PER_ASSIGNMENT_MAX, SEGMENT_BYTES_MAX,
    SEGMENT_ROWS_MAX, SEGMENT_ROWS_MIN,
};

use super::command::{AssignedRows, DataReply, RowRequest};
use super::segment::Segment;
use super::{flush, segment_tables};
use crate::object_id::SegmentId;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::txn::Txn;
use crate::vector::catalog::schema::{DataType, Field, Schema};
use crate::vector::catalog::{collection, partition};

/// The assumed size of a variable-length value, in bytes.
const VARIABLE_BYTES: u64 = 256;

/// Reserves space for each request whose partition and shard exist.
pub(crate) fn assign(txn: &mut Txn<'_>, requests: &[RowRequest]) -> Result<DataReply, Rejection> {
    check_count("wanted", requests.len(), ROW_ASSIGNMENTS_PER_REQUEST_MAX)?;
    for request in requests {
        check_range("wanted.rows", request.rows, 1, ROWS_PER_ASSIGNMENT_MAX)?;
    }
    let expires_at = LogTime(txn.log_time.0.saturating_add(ROW_ASSIGNMENT_TTL_MS));
    let mut rows = Vec::with_capacity(requests.len());
    for (position, request) in (0..).zip(requests) {
        let mut rows_left = request.rows;
        while rows_left > 0 {
            let Some(segment) = growing_or_new(txn, request) else {
                break;
            };
            let reserved = reserve(txn, segment, rows_left, expires_at);
            rows_left -= reserved.rows;
            rows.push(AssignedRows {
                request_index: position,
                ..reserved
            });
        }
    }
    Ok(DataReply::Assigned { expires_at, rows })
}

/// The growing segment of the requested partition and shard, or a new one. `None` if either does not exist.
fn growing_or_new(txn: &mut Txn<'_>, request: &RowRequest) -> Option<Segment> {
    let &RowRequest {
        collection,
        partition,
        shard,
        ..
    } = request;
    if !partition::exists(txn, collection, partition) {
        return None;
    }
    if let Some(growing) = segment_tables::growing(txn, collection, partition, shard) {
        return Some(growing);
    }
    let collection_row = collection::by_id(txn, collection)?;
    collection_row.shards.get(shard as usize)?;
    let id = SegmentId(txn.next_id());
    let mut segment = Segment::new(collection, partition, shard, id, txn.log_time);
    segment.rows_max = rows_max(&collection_row.schema);
    Some(segment)
}

/// Reserves as many of the requested rows as fit, and seals the segment if it is then full.
fn reserve(txn: &mut Txn<'_>, mut segment: Segment, row_count: u64, expires_at: LogTime) -> AssignedRows {
    let rows = row_count.min(segment.rows_max - segment.rows_assigned);
    segment.rows_assigned += rows;
    segment.assigned_until = expires_at;
    let assigned = AssignedRows {
        request_index: 0, // The caller sets it.
        segment: segment.id,
        rows,
    };
    segment_tables::put(txn, &segment);
    if segment.is_full() {
        flush::seal(txn, segment);
    }
    assigned
}

/// The capacity of a segment in rows, estimated from the sizes of its fields.
fn rows_max(schema: &Schema) -> u64 {
    let row_bytes: u64 = schema.fields.iter().map(field_bytes).sum();
    let rows = SEGMENT_BYTES_MAX / row_bytes.max(1);
    rows.clamp(SEGMENT_ROWS_MIN, SEGMENT_ROWS_MAX)
}

fn field_bytes(field: &Field) -> u64 {
    let dimension = u64::from(field.dimension);
    match field.data_type {
        DataType::Bool | DataType::Int8 => 1,
        DataType::Int16 => 2,
        DataType::Int32 | DataType::Float => 4,
        DataType::Int64 | DataType::Double => 8,
        DataType::VarChar => VARIABLE_BYTES.min(field.max_length.into()),
        DataType::Array | DataType::Json | DataType::SparseFloatVector => VARIABLE_BYTES,
        DataType::BinaryVector => dimension / 8,
        DataType::Int8Vector => dimension,
        DataType::Float16Vector | DataType::BFloat16Vector => 2 * dimension,
        DataType::FloatVector => 4 * dimension,
    }
}

//! Encodes a response a chunk at a time, so that its values are never all copied at once.
//!
//! Protobuf allows fields in any order. So each message is encoded by prost without its rows (its key-value
//! pairs), and the rows follow as further fields.

use std::collections::VecDeque;
use std::vec::IntoIter;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use quorate_api::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, RangeStreamResponse, ResponseHeader, TxnResponse,
};
use quorate_kv::{KeyRow, KvRangeResult, KvResultKind, KvTxnReply, KvTxnResult};

use crate::convert::header::HeaderFields;
use crate::convert::{response, to_i64};

const CHUNK_BYTES: usize = 64 * 1024;

// Field numbers in rpc.proto.
const RANGE_KVS: u32 = 2;
const PUT_PREV_KV: u32 = 2;
const DELETE_PREV_KVS: u32 = 3;
const TXN_RESPONSES: u32 = 3;
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE: u32 = 3;
const OP_TXN: u32 = 4;

/// A message whose length is known, and whose rows are not encoded yet.
pub(crate) struct ChunkedMessage {
    parts: VecDeque<Part>,
    bytes: usize,
}

enum Part {
    Ready(Vec<u8>),
    /// The field number and the rows of a repeated `KeyValue` field.
    Rows(u32, IntoIter<KeyRow>),
}

impl ChunkedMessage {
    pub(crate) fn range(header: ResponseHeader, result: KvRangeResult) -> Self {
        Self::operation(header, KvResultKind::Range(result)).1
    }

    pub(crate) fn put_or_delete(fields: &HeaderFields, reply: KvTxnReply) -> Option<Self> {
        let header = fields.header(reply.revision);
        Some(Self::operation(header, response::single_result(reply)?).1)
    }

    pub(crate) fn txn(header: ResponseHeader, result: KvTxnResult) -> Self {
        let mut message = Self::new(&TxnResponse {
            header: Some(header),
            succeeded: result.succeeded,
            responses: Vec::new(),
        });
        for result in result.results {
            let (field, operation) = Self::operation(response::op_header(result.revision), result.kind);
            let response = operation.into_field(field).into_field(TXN_RESPONSES);
            message.bytes += response.bytes;
            message.parts.extend(response.parts);
        }
        message
    }

    /// Returns the field number of an operation in `ResponseOp`, and its response.
    fn operation(header: ResponseHeader, kind: KvResultKind) -> (u32, Self) {
        let header = Some(header);
        match kind {
            KvResultKind::Range(KvRangeResult { rows, more, count }) => {
                let without_rows = RangeResponse {
                    header,
                    kvs: Vec::new(),
                    more,
                    count: to_i64(count),
                };
                (OP_RANGE, Self::new(&without_rows).with_rows(RANGE_KVS, rows))
            }
            KvResultKind::Put { before } => {
                let without_rows = PutResponse {
                    header,
                    prev_kv: None,
                };
                (
                    OP_PUT,
                    Self::new(&without_rows).with_rows(PUT_PREV_KV, before.into_iter().collect()),
                )
            }
            KvResultKind::Delete { deleted, before } => {
                let without_rows = DeleteRangeResponse {
                    header,
                    deleted: to_i64(deleted),
                    prev_kvs: Vec::new(),
                };
                (
                    OP_DELETE,
                    Self::new(&without_rows).with_rows(DELETE_PREV_KVS, before),
                )
            }
            KvResultKind::Txn(nested) => (OP_TXN, Self::txn(ResponseHeader::default(), nested)),
        }
    }

    fn new(message: &impl Message) -> Self {
        let encoded = message.encode_to_vec();
        Self {
            bytes: encoded.len(),
            parts: VecDeque::from([Part::Ready(encoded)]),
        }
    }

    fn with_rows(mut self, field: u32, rows: Vec<KeyRow>) -> Self {
        self.bytes += rows.iter().map(|row| field_len(row_len(row))).sum::<usize>();
        self.parts.push_back(Part::Rows(field, rows.into_iter()));
        self
    }

    fn into_field(mut self, field: u32) -> Self {
        let mut prefix = Vec::new();
        put_prefix(field, self.bytes, &mut prefix);
        self.bytes += prefix.len();
        self.parts.push_front(Part::Ready(prefix));
        self
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Splits the message, in gRPC's framing, into chunks. The message must be shorter than 4 GiB.
    pub(super) fn into_chunks(self) -> impl Iterator<Item = Bytes> + Send + 'static {
        let length = u32::try_from(self.bytes).expect("the caller has checked the message size");
        let mut parts = self.parts;
        // gRPC's frame header: a zero byte for "not compressed", then the length.
        let mut buffer = [&[0][..], &length.to_be_bytes()].concat();
        let mut sent = 0;
        std::iter::from_fn(move || {
            if sent == buffer.len() {
                buffer.clear();
                sent = 0;
            }
            while buffer.len() < CHUNK_BYTES
                && let Some(part) = parts.front_mut()
            {
                match part {
                    Part::Ready(encoded) => buffer.append(encoded),
                    Part::Rows(field, rows) => {
                        if let Some(row) = rows.next() {
                            put_row(*field, &row, &mut buffer);
                            continue;
                        }
                    }
                }
                parts.pop_front();
            }
            // Copy, so that a chunk that waits for a stalled client does not keep a whole large value.
            let chunk = Bytes::copy_from_slice(&buffer[sent..buffer.len().min(sent + 2 * CHUNK_BYTES)]);
            sent += chunk.len();
            (!chunk.is_empty()).then_some(chunk)
        })
    }
}

/// The integer fields of a `KeyValue` with their field numbers, omitting zeros.
fn integer_fields(KeyRow { row, .. }: &KeyRow) -> impl Iterator<Item = (u32, u64)> + use<> {
    let fields = [
        (2, row.create_revision.0),
        (3, row.mod_revision.0),
        (4, row.version),
        (6, row.lease.cast_unsigned()),
    ];
    fields.into_iter().filter(|(_, number)| *number != 0)
}

/// The key and the value with their field numbers, omitting empty ones.
fn bytes_fields(row: &KeyRow) -> impl Iterator<Item = (u32, &Bytes)> {
    let fields = [(1, &row.key), (5, &row.row.value)];
    fields.into_iter().filter(|(_, bytes)| !bytes.is_empty())
}

fn row_len(row: &KeyRow) -> usize {
    let numbers = integer_fields(row).map(|(_, number)| 1 + encoded_len_varint(number));
    numbers
        .chain(bytes_fields(row).map(|(_, bytes)| field_len(bytes.len())))
        .sum()
}

/// Encodes a row directly. prost's `KeyValue` would need a clone, and the first clone of a stored value
/// allocates a reference count, which stays as long as the value.
fn put_row(field: u32, row: &KeyRow, buffer: &mut Vec<u8>) {
    put_prefix(field, row_len(row), buffer);
    for (field, bytes) in bytes_fields(row) {
        put_prefix(field, bytes.len(), buffer);
        buffer.extend_from_slice(bytes);
    }
    for (field, number) in integer_fields(row) {
        encode_key(field, WireType::Varint, buffer);
        encode_varint(number, buffer);
    }
}

/// The encoded size of a length-delimited field whose number is below 16.
fn field_len(bytes: usize) -> usize {
    1 + encoded_len_varint(bytes as u64) + bytes
}

fn put_prefix(field: u32, bytes: usize, buffer: &mut Vec<u8>) {
    encode_key(field, WireType::LengthDelimited, buffer);
    encode_varint(bytes as u64, buffer);
}

/// `RangeStream`'s messages and their sizes. As in etcd, only the last has the header, `more` and `count`.
pub(super) fn range_stream(
    header: ResponseHeader,
    KvRangeResult { rows, more, count }: KvRangeResult,
) -> impl Iterator<Item = (usize, RangeStreamResponse)> + Send + 'static {
    let (mut rows, mut is_finished) = (rows.into_iter(), false);
    std::iter::from_fn(move || {
        if is_finished {
            return None;
        }
        let (mut response, mut bytes) = (RangeResponse::default(), 0);
        while bytes < CHUNK_BYTES
            && let Some(row) = rows.next()
        {
            bytes += row_len(&row);
            response.kvs.push(response::key_value(row));
        }
        is_finished = rows.as_slice().is_empty();
        if is_finished {
            (response.header, response.more, response.count) = (Some(header), more, to_i64(count));
        }
        let range_response = Some(response);
        Some((bytes, RangeStreamResponse { range_response }))
    })
}

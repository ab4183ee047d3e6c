//! Limits the entries of all lists and maps in a request, before it is decoded.
//!
//! An empty entry has two bytes on the wire, and over a hundred in memory. prost limits only the depth of a message, and
//! tonic only its size.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Body, Frame};
use prost::bytes::Bytes;
use prost::decode_length_delimiter as decode_varint;
use tonic::Status;
use tonic::codegen::StdError;

/// gRPC's flag for compression, and the length of the message.
const PREFIX_BYTES: usize = 5;
/// The least that an entry takes: its key and its length.
const ENTRY_BYTES_MIN: usize = 2;
/// prost rejects a message before it has reached this depth.
const DEPTH_MAX: usize = 128;

/// A field that is a list, or a message that contains one.
struct Field {
    number: usize,
    is_list: bool,
    /// The index of the field's message in `SHAPES`.
    shape: Option<usize>,
}

include!(concat!(env!("OUT_DIR"), "/request_shapes.rs"));

/// The limit on each request of one method.
#[derive(Debug, Clone, Copy)]
pub struct EntryLimit {
    shape: usize,
    entries_max: usize,
}

impl EntryLimit {
    /// `None` if the requests of the gRPC method at `path` have no lists.
    #[must_use]
    pub fn of(path: &str, entries_max: usize) -> Option<Self> {
        shape_of(path).map(|shape| Self { shape, entries_max })
    }

    /// Whether a message of this size can have too many entries.
    #[must_use]
    pub fn applies_to(self, message_bytes: usize) -> bool {
        message_bytes / ENTRY_BYTES_MIN > self.entries_max
    }

    /// Whether an encoded message has too many entries. Other faults are left to the decoder.
    #[must_use]
    pub fn is_exceeded_by(self, message: &[u8]) -> bool {
        let mut entries = 0;
        count(self.shape, message, DEPTH_MAX, &mut entries);
        entries > self.entries_max
    }

    /// Makes a request's body fail with `error` in place of the end of a message that has too many entries.
    pub fn enforce<B>(self, body: B, error: fn() -> Status) -> impl Body<Data = Bytes, Error = StdError>
    where
        B: Body<Data = Bytes, Error: Into<StdError>> + Unpin,
    {
        LimitedBody {
            body,
            error,
            messages: Messages::new(self),
        }
    }
}

/// Adds the entries of `message`, up to its first malformed field. The fields of a group count as the message's own.
fn count(shape: usize, mut message: &[u8], depth: usize, entries: &mut usize) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    while !message.is_empty() {
        let key = decode_varint(&mut message).ok()?;
        let (number, wire_type) = (key >> 3, key & 7);
        let length = match wire_type {
            0 => decode_varint(&mut message).map(|_| 0).ok()?,
            1 => 8,
            2 => decode_varint(&mut message).ok()?,
            5 => 4,
            _ => 0,
        };
        let (value, rest) = message.split_at_checked(length)?;
        message = rest;
        if wire_type == 2
            && let Some(field) = SHAPES[shape].iter().find(|field| field.number == number)
        {
            *entries += usize::from(field.is_list);
            if let Some(shape) = field.shape {
                count(shape, value, depth, entries);
            }
        }
    }
    Some(())
}

/// Follows the messages of a body, and copies those that are long enough to exceed the limit.
struct Messages {
    limit: EntryLimit,
    /// What has arrived of the current message, with its prefix.
    copy: Vec<u8>,
    /// The rest of a short message.
    bytes_to_skip: usize,
}

impl Messages {
    fn new(limit: EntryLimit) -> Self {
        Self {
            limit,
            copy: Vec::new(),
            bytes_to_skip: 0,
        }
    }

    fn length(&self) -> Option<usize> {
        let [_, length @ ..] = *self.copy.first_chunk::<PREFIX_BYTES>()?;
        Some(u32::from_be_bytes(length) as usize)
    }

    /// Returns false if `data` completes a message that has too many entries. tonic rejects an oversized message
    /// by its prefix, which bounds the copy.
    fn accept(&mut self, mut data: &[u8]) -> bool {
        loop {
            let skipped = self.bytes_to_skip.min(data.len());
            (self.bytes_to_skip, data) = (self.bytes_to_skip - skipped, &data[skipped..]);
            if data.is_empty() {
                return true;
            }
            let missing = PREFIX_BYTES + self.length().unwrap_or(0) - self.copy.len();
            let (taken, rest) = data.split_at(missing.min(data.len()));
            self.copy.extend_from_slice(taken);
            data = rest;
            let Some(length) = self.length() else {
                continue;
            };
            if !self.limit.applies_to(length) {
                self.copy.clear();
                self.bytes_to_skip = length;
            } else if self.copy.len() == PREFIX_BYTES + length {
                let message = std::mem::take(&mut self.copy);
                if self.limit.is_exceeded_by(&message[PREFIX_BYTES..]) {
                    return false;
                }
            }
        }
    }
}

struct LimitedBody<B> {
    body: B,
    error: fn() -> Status,
    messages: Messages,
}

impl<B: Body<Data = Bytes, Error: Into<StdError>> + Unpin> Body for LimitedBody<B> {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
            && !self.messages.accept(data)
        {
            return Poll::Ready(Some(Err(Box::new((self.error)()))));
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::etcdserverpb::request_op::Request;
    use crate::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

    fn limit() -> EntryLimit {
        EntryLimit::of("/etcdserverpb.KV/Txn", 10).unwrap()
    }

    fn txn(requests: Vec<Option<Request>>) -> TxnRequest {
        let ops = requests.into_iter().map(|request| RequestOp { request });
        TxnRequest {
            success: ops.collect(),
            ..TxnRequest::default()
        }
    }

    fn empty_ops(count: usize) -> Vec<u8> {
        txn(vec![None; count]).encode_to_vec()
    }

    #[test]
    fn the_entries_of_all_lists_count_but_not_those_in_a_value() {
        let nested = |count| txn(vec![Some(Request::RequestTxn(txn(vec![None; count]))); 2]).encode_to_vec();
        let put = Request::RequestPut(PutRequest {
            value: empty_ops(100).into(),
            ..PutRequest::default()
        });
        // Unknown fields: a varint, 8 bytes, 4 bytes, and a group that holds what looks like a malformed operation.
        let unknown = b"\x78\xff\x01\x79abcdefgh\x7dabcd\x7b\x12\x01\xff\x7c";
        assert!(TxnRequest::decode(&unknown[..]).is_ok());
        for (message, want) in [
            (empty_ops(10), false),
            (empty_ops(11), true),
            (nested(4), false),
            (nested(5), true),
            (txn(vec![Some(put)]).encode_to_vec(), false),
            ([&unknown[..], &empty_ops(11)[..]].concat(), true),
            ([&empty_ops(11)[..], &b"\x12\x7f"[..]].concat(), true),
        ] {
            assert_eq!(limit().is_exceeded_by(&message), want, "{message:?}");
        }
        assert!(EntryLimit::of("/etcdserverpb.KV/Put", 10).is_none());
    }

    #[test]
    fn each_message_of_a_stream_counts_alone_however_it_is_split() {
        let framed = |message: Vec<u8>| [vec![0, 0, 0, 0, message.len() as u8], message].concat();
        let long = [empty_ops(10), b"\x78\x01".repeat(5)].concat();
        let allowed = [empty_ops(10), Vec::new(), long.clone(), long]
            .map(framed)
            .concat();
        let all = [allowed.clone(), framed(empty_ops(11))].concat();
        for size in 1..=all.len() {
            for (body, want) in [(&allowed, true), (&all, false)] {
                let mut messages = Messages::new(limit());
                assert_eq!(
                    body.chunks(size).all(|data| messages.accept(data)),
                    want,
                    "{size}"
                );
            }
        }
    }
}

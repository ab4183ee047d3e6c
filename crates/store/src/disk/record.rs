//! The encoding of the log's records.
//!
//! ```text
//! record      type u32 | body | 0 u32 | crc u32 of the type and the body
//! type 0      vote
//! type 1      position | payload
//! type 2      position that is committed
//! type 3      optional position after which entries are truncated
//! type 4      position up to which entries are purged
//! type 5      1 u8 | optional vote | optional last, committed and purged positions | 0 u8
//! position    term u64 | leader u64 | index u64
//! vote        term u64 | node u64 | committed u8
//! payload     kind u8 | length u32 | crc u32 of these 5 bytes | bytes
//! optional    0 u8, or 1 u8 | value
//! ```
//!
//! All numbers are big-endian. This is the layout of directory format 1.
//!
//! A payload's length has its own checksum. A record that extends past the end of the file is truncated as an
//! unfinished write, so a flipped bit in a length must never look like one.

use std::io::{self, Read};

use quorate_types::{Index, NodeId, Position, Term};

use crate::limits::ENTRY_BYTES_MAX;
use crate::store::{Entry, EntryKind, LogState, Vote};

const CHECKPOINT_VERSION: u8 = 1;
/// Every record begins with this many zeros.
pub(super) const LEADING_ZEROS: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    Vote(Vote),
    Entry(Entry),
    Commit(Position),
    TruncateAfter(Option<Position>),
    PurgeUpto(Position),
    /// The first record of every chunk: the state after all earlier chunks.
    Checkpoint(LogState),
}

/// An intact entry of a kind that this version does not know.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnknownKind(pub(super) u8);

impl Record {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        match self {
            Self::Vote(vote) => {
                out.extend(0_u32.to_be_bytes());
                put_vote(out, *vote);
            }
            Self::Entry(entry) => {
                out.extend(1_u32.to_be_bytes());
                put_entry(out, entry);
            }
            Self::Commit(position) => {
                out.extend(2_u32.to_be_bytes());
                put_position(out, *position);
            }
            Self::TruncateAfter(keep) => {
                out.extend(3_u32.to_be_bytes());
                put_optional(out, *keep, put_position);
            }
            Self::PurgeUpto(position) => {
                out.extend(4_u32.to_be_bytes());
                put_position(out, *position);
            }
            Self::Checkpoint(state) => {
                out.extend(5_u32.to_be_bytes());
                out.push(CHECKPOINT_VERSION);
                put_optional(out, state.vote, put_vote);
                for position in [state.last, state.committed, state.purged] {
                    put_optional(out, position, put_position);
                }
                out.push(0);
            }
        }
        let checksum = u64::from(crc32fast::hash(&out[start..]));
        out.extend(checksum.to_be_bytes());
    }

    /// Reads exactly one record. Fails with `UnexpectedEof` if the input ends within it, and with
    /// `InvalidData` if it is damaged.
    pub(super) fn decode(input: impl Read) -> io::Result<Result<Self, UnknownKind>> {
        let crc = crc32fast::Hasher::new();
        let mut fields = FieldReader { input, crc };
        let record = match u32::from_be_bytes(fields.array()?) {
            0 => Ok(Self::Vote(fields.vote()?)),
            1 => fields.entry()?.map(Self::Entry),
            2 => Ok(Self::Commit(fields.position()?)),
            3 => Ok(Self::TruncateAfter(fields.optional(FieldReader::position)?)),
            4 => Ok(Self::PurgeUpto(fields.position()?)),
            5 => Ok(Self::Checkpoint(fields.checkpoint()?)),
            _ => return Err(damaged("a record has an invalid type")),
        };
        let checksum = u64::from(fields.crc.clone().finalize());
        match fields.number()? == checksum {
            true => Ok(record),
            false => Err(damaged("the checksum of a record does not match")),
        }
    }
}

fn put_position(out: &mut Vec<u8>, position: Position) {
    for number in [position.term.0, position.leader.0, position.index.0] {
        out.extend(number.to_be_bytes());
    }
}

fn put_vote(out: &mut Vec<u8>, vote: Vote) {
    out.extend(vote.term.0.to_be_bytes());
    out.extend(vote.node.0.to_be_bytes());
    out.push(vote.committed.into());
}

fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    let kind = match entry.kind {
        EntryKind::Blank => 1,
        EntryKind::Command => 2,
        EntryKind::Membership => 3,
    };
    // The view rejects a payload above `ENTRY_BYTES_MAX`.
    let length = u32::try_from(entry.payload.len()).unwrap_or(u32::MAX);
    let [a, b, c, d] = length.to_be_bytes();
    let head = [kind, a, b, c, d];
    put_position(out, entry.position);
    out.extend(head);
    out.extend(crc32fast::hash(&head).to_be_bytes());
    out.extend_from_slice(&entry.payload);
}

fn put_optional<T>(out: &mut Vec<u8>, value: Option<T>, put: fn(&mut Vec<u8>, T)) {
    out.push(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
    }
}

/// Reads the fields of one record, and computes their checksum.
struct FieldReader<R> {
    input: R,
    crc: crc32fast::Hasher,
}

impl<R: Read> FieldReader<R> {
    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.input.read_exact(bytes)?;
        self.crc.update(bytes);
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn number(&mut self) -> io::Result<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn flag(&mut self) -> io::Result<bool> {
        match self.array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(damaged("a record has an invalid flag")),
        }
    }

    fn optional<T>(&mut self, read: fn(&mut Self) -> io::Result<T>) -> io::Result<Option<T>> {
        self.flag()?.then(|| read(self)).transpose()
    }

    fn position(&mut self) -> io::Result<Position> {
        Ok(Position {
            term: Term(self.number()?),
            leader: NodeId(self.number()?),
            index: Index(self.number()?),
        })
    }

    fn vote(&mut self) -> io::Result<Vote> {
        Ok(Vote {
            term: Term(self.number()?),
            node: NodeId(self.number()?),
            committed: self.flag()?,
        })
    }

    fn entry(&mut self) -> io::Result<Result<Entry, UnknownKind>> {
        let position = self.position()?;
        let head @ [kind, a, b, c, d] = self.array()?;
        if self.array()? != crc32fast::hash(&head).to_be_bytes() {
            return Err(damaged("the checksum of a payload's length does not match"));
        }
        let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
        if length > ENTRY_BYTES_MAX {
            return Err(damaged("a payload is longer than its limit"));
        }
        let mut payload = vec![0; length];
        self.fill(&mut payload)?;
        let kind = match kind {
            1 => EntryKind::Blank,
            2 => EntryKind::Command,
            3 => EntryKind::Membership,
            other => return Ok(Err(UnknownKind(other))),
        };
        Ok(Ok(Entry {
            position,
            kind,
            payload: payload.into(),
        }))
    }

    fn checkpoint(&mut self) -> io::Result<LogState> {
        if self.array()? != [CHECKPOINT_VERSION] {
            return Err(damaged("a checkpoint has an invalid version"));
        }
        let state = LogState {
            vote: self.optional(Self::vote)?,
            last: self.optional(Self::position)?,
            committed: self.optional(Self::position)?,
            purged: self.optional(Self::position)?,
        };
        match self.array()? {
            [0] => Ok(state),
            _ => Err(damaged("a checkpoint does not end with zero")),
        }
    }
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::log_view::ENTRY_OVERHEAD_BYTES;
    use crate::log_view::sample::{entry, pos};

    /// Where an entry's record has the payload's kind, length and their checksum.
    const PAYLOAD_HEAD: Range<usize> = 28..37;

    fn encoded(record: &Record) -> Vec<u8> {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(Record::decode(bytes.as_slice()).unwrap().as_ref(), Ok(record));
        bytes
    }

    /// An entry's record with this kind and length, and valid checksums.
    fn with_head(head: [u8; 5]) -> Vec<u8> {
        let mut bytes = encoded(&Record::Entry(entry(3, 7)));
        bytes.truncate(PAYLOAD_HEAD.start);
        bytes.extend(head);
        bytes.extend(crc32fast::hash(&head).to_be_bytes());
        bytes.extend(u64::from(crc32fast::hash(&bytes)).to_be_bytes());
        bytes
    }

    #[test]
    fn record_encoding_matches_the_golden_bytes() {
        let vote = Vote {
            term: Term(2),
            node: NodeId(5),
            committed: true,
        };
        let state = LogState {
            vote: Some(vote),
            last: Some(pos(3, 7)),
            committed: Some(pos(2, 6)),
            purged: Some(pos(1, 4)),
        };
        // Computed independently, with Python's struct and zlib.
        let cases = [
            (
                Record::Entry(entry(3, 7)),
                "000000010000000000000003000000000000000100000000000000070200000009c53e1c\
                 d9656e74727920332f3700000000ef931141",
            ),
            (
                Record::Vote(vote),
                "000000000000000000000002000000000000000501000000004f81d165",
            ),
            (
                Record::Commit(pos(3, 7)),
                "0000000200000000000000030000000000000001000000000000000700000000ca938bd0",
            ),
            (Record::TruncateAfter(None), "000000030000000000ed0fa4de"),
            (
                Record::PurgeUpto(pos(3, 7)),
                "0000000400000000000000030000000000000001000000000000000700000000a148e776",
            ),
            (
                Record::Checkpoint(state),
                "000000050101000000000000000200000000000000050101000000000000000300000000\
                 000000010000000000000007010000000000000002000000000000000100000000000000\
                 06010000000000000001000000000000000100000000000000040000000000929f2134",
            ),
        ];
        for (record, want) in cases {
            let hex: String = encoded(&record)
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect();
            assert_eq!(hex, want, "{record:?}");
        }
    }

    #[test]
    fn encoded_entry_size_is_payload_plus_entry_overhead_bytes() {
        let bytes = encoded(&Record::Entry(entry(3, 7)));
        assert_eq!(bytes.len(), entry(3, 7).payload.len() + ENTRY_OVERHEAD_BYTES);
    }

    #[test]
    fn no_flipped_bit_in_a_length_makes_a_payload_look_cut_off() {
        let bytes = encoded(&Record::Entry(entry(3, 7)));
        for bit in PAYLOAD_HEAD.start * 8..PAYLOAD_HEAD.end * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let error = Record::decode(flipped.as_slice()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "bit {bit}");
        }
    }

    #[test]
    fn huge_length_is_rejected_before_allocating() {
        let error = Record::decode(with_head([2, 0xff, 0xff, 0xff, 0xff]).as_slice()).unwrap_err();
        assert!(error.to_string().contains("longer than its limit"), "{error}");
    }

    #[test]
    fn unknown_entry_kind_is_reported_only_in_an_intact_record() {
        let mut bytes = with_head([9, 0, 0, 0, 0]);
        assert_eq!(Record::decode(bytes.as_slice()).unwrap(), Err(UnknownKind(9)));
        bytes[10] ^= 1;
        assert!(Record::decode(bytes.as_slice()).is_err());
    }
}

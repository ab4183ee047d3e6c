//! Repairs the `:authority` header of gRPC clients that send something other than `host:port`.
//!
//! `h2` resets such a request, with no way to opt out. Nothing here reads the header, so an invalid value is
//! replaced before `h2` sees it. The replacement has the same length, which keeps both sides' HPACK tables in
//! step (RFC 7541, section 4.1). If the first request of a connection needs no repair, the rest of the
//! connection is not inspected.

use std::ops::Range;

use httlib_huffman::DecoderSpeed;
use http::uri::Authority;

const FRAME_HEADER_BYTES: usize = 9;
/// The server accepts no larger frame.
const PAYLOAD_BYTES_MAX: usize = 16_384;
const HEADERS: u8 = 0x1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;

/// A filter over the frames that a client sends after the connection preface.
#[derive(Default)]
pub(crate) struct AuthorityRepair {
    partial_frame: Vec<u8>,
    /// After one repair all frames are inspected, because the client resends the value when HPACK evicts it.
    has_repaired: bool,
}

impl AuthorityRepair {
    /// Appends the frames that `bytes` complete to `output`. Returns false once the filter is no longer
    /// needed; all buffered input is then in `output`.
    pub(crate) fn filter(&mut self, bytes: &[u8], output: &mut Vec<u8>) -> bool {
        self.partial_frame.extend_from_slice(bytes);
        let mut rest = self.partial_frame.as_slice();
        while let [a, b, c, kind, ..] = *rest {
            let length = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
            if length > PAYLOAD_BYTES_MAX {
                output.extend_from_slice(rest);
                return false;
            }
            let Some((frame, after)) = rest.split_at_checked(FRAME_HEADER_BYTES + length) else {
                break;
            };
            match (kind == HEADERS).then(|| repaired(frame)) {
                Some(Some(frame)) => {
                    self.has_repaired = true;
                    output.extend_from_slice(&frame);
                }
                Some(None) if !self.has_repaired => {
                    output.extend_from_slice(rest);
                    return false;
                }
                _ => output.extend_from_slice(frame),
            }
            rest = after;
        }
        let consumed = self.partial_frame.len() - rest.len();
        self.partial_frame.drain(..consumed);
        true
    }
}

/// Returns the repaired HEADERS frame, or `None` if it is valid or so malformed that `h2` will reject it.
fn repaired(frame: &[u8]) -> Option<Vec<u8>> {
    let (span, value) = find_authority(frame)?;
    if value.is_empty() || Authority::try_from(value.as_slice()).is_ok() {
        return None;
    }
    tracing::debug!(authority = ?String::from_utf8_lossy(&value), "replaced an invalid :authority");
    let mut repaired = frame[..span.start].to_vec();
    put_length(&mut repaired, value.len());
    repaired.resize(repaired.len() + value.len(), b'x');
    repaired.extend_from_slice(&frame[span.end..]);
    let length = u32::try_from(repaired.len() - FRAME_HEADER_BYTES).ok()?;
    repaired[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    Some(repaired)
}

/// Finds the span and value of a literal `:authority`. Pseudo-headers come first, so it ignores CONTINUATION
/// frames.
fn find_authority(frame: &[u8]) -> Option<(Range<usize>, Vec<u8>)> {
    let flags = frame[4];
    let mut block = HpackReader {
        bytes: frame,
        at: FRAME_HEADER_BYTES,
    };
    if flags & PADDED != 0 {
        let padding = usize::from(block.byte()?);
        block.bytes = frame.get(..frame.len().checked_sub(padding)?)?;
    }
    if flags & PRIORITY != 0 {
        block.at += 5;
    }
    loop {
        // The representations of RFC 7541, section 6.
        let (prefix_bits, is_literal) = match *block.bytes.get(block.at)? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = block.integer(prefix_bits)?;
        if !is_literal {
            continue;
        }
        let is_authority = match index {
            0 => decoded(block.string()?)? == b":authority",
            _ => index == AUTHORITY_INDEX,
        };
        let start = block.at;
        let value = block.string()?;
        if is_authority {
            return Some((start..block.at, decoded(value)?));
        }
    }
}

struct HpackReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> HpackReader<'a> {
    fn byte(&mut self) -> Option<u8> {
        let byte = *self.bytes.get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    fn integer(&mut self, prefix_bits: u32) -> Option<usize> {
        let mask = (1_usize << prefix_bits) - 1;
        let mut value = usize::from(self.byte()?) & mask;
        if value < mask {
            return Some(value);
        }
        for shift in [0, 7, 14] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    /// Whether the next string is Huffman-coded, and its bytes.
    fn string(&mut self) -> Option<(bool, &'a [u8])> {
        let is_huffman = *self.bytes.get(self.at)? & 0x80 != 0;
        let length = self.integer(7)?;
        let bytes = self.bytes.get(self.at..self.at + length)?;
        self.at += length;
        Some((is_huffman, bytes))
    }
}

fn decoded((is_huffman, bytes): (bool, &[u8])) -> Option<Vec<u8>> {
    if !is_huffman {
        return Some(bytes.to_vec());
    }
    let mut plain = Vec::new();
    httlib_huffman::decode(bytes, &mut plain, DecoderSpeed::FourBits).ok()?;
    Some(plain)
}

/// Appends the length of a string that is not Huffman-coded.
fn put_length(output: &mut Vec<u8>, length: usize) {
    let low_bits = |value: usize| value.to_le_bytes()[0] & 0x7f;
    let Some(mut rest) = length.checked_sub(0x7f) else {
        return output.push(low_bits(length));
    };
    output.push(0x7f);
    while rest >= 0x80 {
        output.push(low_bits(rest) | 0x80);
        rest >>= 7;
    }
    output.push(low_bits(rest));
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const END_HEADERS: u8 = 0x4;

    fn string(text: &str, is_huffman: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        if is_huffman {
            httlib_huffman::encode(text.as_bytes(), &mut bytes).unwrap();
        } else {
            bytes.extend_from_slice(text.as_bytes());
        }
        let mut string = Vec::new();
        put_length(&mut string, bytes.len());
        string[0] |= u8::from(is_huffman) << 7;
        [string, bytes].concat()
    }

    fn headers(stream: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let [high, low] = u16::try_from(payload.len()).unwrap().to_be_bytes();
        let header = [0, high, low, HEADERS, flags | END_HEADERS, 0, 0, 0, stream];
        [&header[..], payload].concat()
    }

    /// Builds a header block: `POST`, `http` and `/` from the static table, then `field`.
    fn block(field: &[&[u8]]) -> Vec<u8> {
        [vec![0x83, 0x86, 0x84], field.concat()].concat()
    }

    /// Filters `input` in chunks. Returns the output, and whether the filter is still needed.
    fn filtered(input: &[u8], chunk_size: usize) -> (Vec<u8>, bool) {
        let (mut repair, mut output, mut is_needed) = (AuthorityRepair::default(), Vec::new(), true);
        for bytes in input.chunks(chunk_size) {
            if is_needed {
                is_needed = repair.filter(bytes, &mut output);
            } else {
                output.extend_from_slice(bytes);
            }
        }
        (output, is_needed)
    }

    /// The lengths of the authorities of the requests that `h2` accepts.
    async fn accepted_lengths(frames: &[u8], requests: usize) -> Vec<usize> {
        use tokio::io::AsyncWriteExt;
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice();
        client.write_all(&[preface, frames].concat()).await.unwrap();
        let mut connection = h2::server::handshake(server).await.unwrap();
        let mut lengths = Vec::new();
        while lengths.len() < requests {
            let next = tokio::time::timeout(std::time::Duration::from_secs(1), connection.accept());
            let Ok(Some(Ok((request, _)))) = next.await else {
                break;
            };
            lengths.push(request.uri().authority().unwrap().as_str().len());
        }
        lengths
    }

    #[tokio::test(start_paused = true)]
    async fn h2_accepts_the_authorities_of_real_clients_after_the_repair() {
        let long = ["10.0.0.1:2379"; 30].join(",");
        let values = [
            "127.0.0.1:2379,127.0.0.2:2379",
            "#initially=[127.0.0.1:2379]",
            "http://127.0.0.1:2379",
            long.as_str(),
        ];
        for value in values {
            for is_huffman in [false, true] {
                let (name, text) = (string(":authority", is_huffman), string(value, is_huffman));
                let padded = [vec![2, 0, 0, 0, 0, 9], block(&[&[0x01], &text]), vec![0, 0]].concat();
                let input = [
                    SETTINGS.to_vec(),
                    headers(1, 0, &block(&[&[0x41], &text])),
                    // The entry that the first request added to the dynamic table.
                    headers(3, 0, &block(&[&[0x80 | 62]])),
                    headers(5, 0, &block(&[&[0x40], &name, &text])),
                    headers(7, PADDED | PRIORITY, &padded),
                ]
                .concat();
                assert!(
                    accepted_lengths(&input, 4).await.is_empty(),
                    "h2 accepts unrepaired {value}"
                );
                for chunk_size in [1, 7, input.len()] {
                    let (output, is_needed) = filtered(&input, chunk_size);
                    assert!(is_needed);
                    assert_eq!(accepted_lengths(&output, 4).await, [value.len(); 4], "{value}");
                }
            }
        }
    }

    #[test]
    fn a_connection_that_needs_no_repair_is_unchanged_and_no_longer_filtered() {
        let first_frames = [
            headers(1, 0, &block(&[&[0x41], &string("etcd:2379", true)])),
            headers(1, 0, &block(&[])),
            headers(1, 0, &block(&[&[0x41, 0xff, 0xff]])),
            headers(1, PADDED, &[200, 0x83]),
            vec![0xff; 20],
        ];
        for first in first_frames {
            let input = [&SETTINGS[..], &first, b"the rest"].concat();
            for chunk_size in [1, input.len()] {
                assert_eq!(filtered(&input, chunk_size), (input.clone(), false), "{first:?}");
            }
        }
    }

    #[test]
    fn a_damaged_block_is_passed_on_or_repaired_to_a_valid_authority() {
        let intact = block(&[&[0x40], &string(":authority", true), &string("a:1,b:2", true)]);
        for (at, byte) in (0..intact.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut damaged = intact.clone();
            damaged[at] = byte;
            if let Some(frame) = repaired(&headers(1, 0, &damaged)) {
                let (_, value) = find_authority(&frame).unwrap();
                assert!(Authority::try_from(value.as_slice()).is_ok(), "{damaged:?}");
            }
        }
    }
}

//! The envelope of every stored value: one format byte, followed by the message.
//!
//! A format that this build does not know is rejected with an error that names it. The envelope has no length
//! or checksum; the code that stores or sends it adds those.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

/// The format byte that this build writes. The message is protobuf, or bincode for Raft's metadata.
pub const VERSION: u8 = 1;

/// Why bytes cannot be decoded as an envelope with the expected message.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The input is empty, so it has no format byte.
    #[error("a stored value is empty")]
    Empty,
    /// The format byte is unknown. A later build may have written it.
    #[error(
        "a stored value has format {found}, but this build reads format {VERSION}; a newer release may have \
         written it"
    )]
    Version {
        /// The byte found.
        found: u8,
    },
    /// The format is known, but the protobuf message is truncated or damaged.
    #[error("a stored message is truncated or damaged")]
    Message(#[source] prost::DecodeError),
    /// The format is known, but the bincode value is truncated, damaged or too long.
    #[error("a stored value is truncated, damaged or too long")]
    Value(#[source] bincode::Error),
    /// A bincode value was decoded, but its contents are invalid.
    #[error("a stored value is not valid")]
    Invalid(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Encodes a message in an envelope.
#[must_use]
pub fn encode(message: &impl Message) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + message.encoded_len());
    out.put_u8(VERSION);
    message.encode(&mut out).expect("the buffer grows as needed");
    out.freeze()
}

/// Decodes the message in an envelope.
pub fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, DecodeError> {
    M::decode(body(bytes)?).map_err(DecodeError::Message)
}

/// Checks the format byte, and returns the bytes after it.
pub(crate) fn body(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some((&VERSION, body)) => Ok(body),
        Some((&found, _)) => Err(DecodeError::Version { found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1;

    #[test]
    fn an_encoded_message_round_trips() {
        let row = v1::IdRow { id: 300 };
        let encoded = encode(&row);
        assert_eq!(&encoded[..], &[1, 8, 0xac, 2]);
        assert_eq!(decode::<v1::IdRow>(&encoded).expect("just encoded"), row);
    }

    #[test]
    fn a_malformed_envelope_gets_a_specific_error() {
        let cases: &[(&[u8], &str)] = &[
            (&[], "a stored value is empty"),
            (
                &[2, 8, 1],
                "a stored value has format 2, but this build reads format 1; a newer release may have written it",
            ),
            (&[1, 8], "a stored message is truncated or damaged"),
            (&[1, 0xff], "a stored message is truncated or damaged"),
        ];
        for (bytes, want) in cases {
            let error = decode::<v1::IdRow>(bytes).expect_err("the envelope is malformed");
            assert_eq!(error.to_string(), *want, "{bytes:?}");
        }
    }
}

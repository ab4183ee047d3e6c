//! The wire format of a liveness link, the connection by which a replica detects a peer's crash: a hello of
//! 64 bytes in each direction, then probes and their responses of 9 bytes.
//!
//! At most 64 bytes are read from an unidentified connection. An invalid hello gives an error that names the
//! problem.

use std::io;

use quorate_host::Stream;
use quorate_types::{BootId, ClusterId, NodeId};
use tokio::io::AsyncWriteExt;

use super::ProcessIdentity;
use super::release::Release;

pub(super) const MAGIC: [u8; 8] = *b"QUORLIVE";
const VERSION: u32 = 1;
pub(crate) const HELLO_BYTES: usize = 64;
pub(crate) const FRAME_BYTES: usize = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HelloError {
    #[error("the connection does not start with a liveness handshake")]
    Magic,
    #[error("the peer uses version {0} of the liveness protocol, but this replica uses version {VERSION}")]
    Version(u32),
    /// The hello is damaged, or not from Quorate.
    #[error("the checksum is wrong")]
    Checksum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Frame {
    Probe(u64),
    /// Carries the number of the probe.
    ProbeResponse(u64),
}

/// Encodes a hello. Field sizes in bytes: magic 8, version 4, feature level 4, cluster id 16, node id 8, boot
/// id 16, major and minor version 2 each, and a CRC of the preceding bytes 4.
pub(crate) fn encode_hello(identity: &ProcessIdentity) -> [u8; HELLO_BYTES] {
    let mut bytes = [0; HELLO_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..12].copy_from_slice(&VERSION.to_be_bytes());
    bytes[12..16].copy_from_slice(&identity.feature_level_max.to_be_bytes());
    bytes[16..32].copy_from_slice(&identity.cluster.to_bytes());
    bytes[32..40].copy_from_slice(&identity.node.0.to_be_bytes());
    bytes[40..56].copy_from_slice(&identity.boot.to_bytes());
    bytes[56..58].copy_from_slice(&identity.release.major.to_be_bytes());
    bytes[58..60].copy_from_slice(&identity.release.minor.to_be_bytes());
    let sum = crc32fast::hash(&bytes[..60]);
    bytes[60..].copy_from_slice(&sum.to_be_bytes());
    bytes
}

pub(crate) fn decode_hello(bytes: &[u8; HELLO_BYTES]) -> Result<ProcessIdentity, HelloError> {
    let u32_at = |at: usize| u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    if bytes[..8] != MAGIC {
        return Err(HelloError::Magic);
    }
    if u32_at(8) != VERSION {
        return Err(HelloError::Version(u32_at(8)));
    }
    if u32_at(60) != crc32fast::hash(&bytes[..60]) {
        return Err(HelloError::Checksum);
    }
    let u128_at = |at: usize| u128::from_be_bytes(std::array::from_fn(|i| bytes[at + i]));
    Ok(ProcessIdentity {
        feature_level_max: u32_at(12),
        cluster: ClusterId(u128_at(16)),
        node: NodeId(u64::from_be_bytes(std::array::from_fn(|i| bytes[32 + i]))),
        boot: BootId(u128_at(40)),
        release: Release {
            major: u16::from_be_bytes([bytes[56], bytes[57]]),
            minor: u16::from_be_bytes([bytes[58], bytes[59]]),
        },
    })
}

pub(crate) fn encode_frame(frame: Frame) -> [u8; FRAME_BYTES] {
    let (kind, number) = match frame {
        Frame::Probe(number) => (1, number),
        Frame::ProbeResponse(number) => (2, number),
    };
    let mut bytes = [0; FRAME_BYTES];
    bytes[0] = kind;
    bytes[1..].copy_from_slice(&number.to_be_bytes());
    bytes
}

pub(crate) fn decode_frame(bytes: &[u8; FRAME_BYTES]) -> Option<Frame> {
    let number = u64::from_be_bytes(std::array::from_fn(|i| bytes[1 + i]));
    match bytes[0] {
        1 => Some(Frame::Probe(number)),
        2 => Some(Frame::ProbeResponse(number)),
        _ => None,
    }
}

pub(crate) async fn send(stream: &mut Stream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> ProcessIdentity {
        ProcessIdentity {
            cluster: ClusterId(7),
            node: NodeId(3),
            boot: BootId(u128::MAX - 1),
            feature_level_max: 1,
            release: Release { major: 1, minor: 2 },
        }
    }

    #[test]
    fn a_hello_round_trips() {
        assert_eq!(decode_hello(&encode_hello(&identity())), Ok(identity()));
    }

    #[test]
    fn the_hello_encoding_does_not_change() {
        let hex: String = encode_hello(&identity())
            .iter()
            .map(|b| format!("{b:02x}"))
            .collect();
        let want = "51554f524c495645000000010000000100000000000000000000000000000007\
                    0000000000000003fffffffffffffffffffffffffffffffe00010002";
        assert_eq!(hex[..120], *want);
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let good = encode_hello(&identity());
        for bit in 0..HELLO_BYTES * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_hello(&bad).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn another_protocol_or_version_gives_a_specific_error() {
        let mut http = [0; HELLO_BYTES];
        http[..16].copy_from_slice(b"GET / HTTP/1.1\r\n");
        assert_eq!(decode_hello(&http), Err(HelloError::Magic));
        let mut newer = encode_hello(&identity());
        newer[11] = 2;
        assert_eq!(decode_hello(&newer), Err(HelloError::Version(2)));
    }

    #[test]
    fn frames_round_trip_and_unknown_kinds_are_rejected() {
        for frame in [Frame::Probe(0), Frame::ProbeResponse(u64::MAX)] {
            assert_eq!(decode_frame(&encode_frame(frame)), Some(frame));
        }
        assert_eq!(decode_frame(&[9; FRAME_BYTES]), None);
    }
}

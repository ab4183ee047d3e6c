//! Encodes the outcome of a command, for the result cache and for forwarding between replicas.
//!
//! The bytes are replicated state, so they hold codes and names, never messages.

mod refusal;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use prost::Message;
use quorate_format::v1;
use quorate_format::v1::answer::Outcome as Wire;

use crate::reply::{Outcome, Reply};
use crate::stored::Stored;
use refusal::{refusal_from_wire, refusal_to_wire};

/// Encodes an outcome. The result is never empty.
#[must_use]
pub fn encode(outcome: &Outcome) -> Bytes {
    let wire = match outcome {
        Ok(reply) => Stored::<Wire>::to_stored(reply),
        Err(refusal) => Wire::Refusal(refusal_to_wire(refusal)),
    };
    Bytes::from(v1::Answer { outcome: Some(wire) }.encode_to_vec())
}

/// Decodes an outcome. Returns `None` if the bytes are invalid, or a newer release wrote them.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Outcome> {
    Some(match v1::Answer::decode(bytes).ok()?.outcome? {
        Wire::Refusal(refusal) => Err(refusal_from_wire(refusal)?),
        reply => Ok(Reply::from_stored(reply).ok()?),
    })
}

//! Stores the result of a command with its transaction.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use quorate_host::Clock;

use super::definition::NotExecuted;
use super::wire::{Failure, Invocation, Reply};
use crate::store::handle::KeyStore;
use crate::store::sweep::sweep;
use crate::store::table::Table;
use crate::store::transaction::Transaction;

pub(super) const RESULTS: Table<Vec<u8>> = Table::raw("/quorate/commands/");
pub(crate) const RETENTION_DEFAULT: Duration = Duration::from_secs(600);
/// A row lasts at least this long, whatever the wall clocks do. No call lasts longer.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// This is a stored format.
#[derive(Clone, PartialEq, Message)]
struct StoredResult {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(bytes = "vec", tag = "2")]
    fingerprint: Vec<u8>,
    /// By the leader's wall clock, so that a retention outlasts restarts.
    #[prost(uint64, tag = "3")]
    written_at_ms: u64,
    #[prost(message, optional, tag = "4")]
    reply: Option<Reply>,
    #[prost(bytes = "vec", tag = "5")]
    caller_fingerprint: Vec<u8>,
}

impl StoredResult {
    /// The JSON decides if either call came from a build that passes no fingerprint, or went through such a leader.
    fn has_request_of(&self, call: &Invocation) -> bool {
        if self.caller_fingerprint.is_empty() || call.caller_fingerprint.is_empty() {
            self.fingerprint == call.fingerprint
        } else {
            self.caller_fingerprint == call.caller_fingerprint
        }
    }
}

/// The reply of an earlier attempt of this call, or of an earlier call with its key.
pub(super) fn find(tx: &Transaction<'_>, call: &Invocation) -> Result<Option<Reply>, Failure> {
    let Some(row) = tx.get(RESULTS, &call.row)? else {
        return Ok(None);
    };
    let stored = StoredResult::decode(&row[..]).map_err(|error| {
        Failure::NotExecuted(
            NotExecuted::Failed,
            format!("{}: {error}", RESULTS.stored_key(&call.row)),
        )
    })?;
    if stored.sequence < call.sequence {
        Ok(None)
    } else if stored.sequence == call.sequence && stored.has_request_of(call) {
        Ok(stored.reply)
    } else {
        let why = "its key was used for another request".to_owned();
        Err(Failure::NotExecuted(NotExecuted::KeyReused, why))
    }
}

pub(super) fn store(tx: &mut Transaction<'_>, call: &Invocation, reply: &Reply, clock: &dyn Clock) {
    let stored = StoredResult {
        sequence: call.sequence,
        fingerprint: call.fingerprint.clone(),
        written_at_ms: clock.unix_ms(),
        reply: Some(reply.clone()),
        caller_fingerprint: call.caller_fingerprint.clone(),
    };
    tx.put_response(RESULTS.stored_key(&call.row), stored.encode_to_vec());
}

pub(crate) async fn expire(store: KeyStore, clock: Arc<dyn Clock>, retention: Duration) {
    let has_expired = move |row: &[u8]| {
        let stored = StoredResult::decode(row).unwrap_or_default();
        let age = Duration::from_millis(clock.unix_ms().saturating_sub(stored.written_at_ms));
        age >= if stored.sequence == 0 {
            retention
        } else {
            RETENTION_DEFAULT
        }
    };
    sweep(store, RESULTS, SWEEP_INTERVAL, has_expired).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only an embedding program writes these rows, so the recorded data directories have none.
    #[test]
    fn the_encoding_of_a_result_is_pinned() {
        let mut stored = StoredResult {
            sequence: 1,
            fingerprint: b"f".to_vec(),
            written_at_ms: 3,
            reply: Some(Reply {
                is_rejection: true,
                json: b"{}".to_vec(),
                revision: 0,
            }),
            caller_fingerprint: Vec::new(),
        };
        let released = b"\x08\x01\x12\x01f\x18\x03\x22\x06\x08\x01\x12\x02{}";
        assert_eq!(stored.encode_to_vec(), released);
        stored.caller_fingerprint = b"c".to_vec();
        assert_eq!(stored.encode_to_vec(), [&released[..], b"\x2a\x01c"].concat());
    }
}

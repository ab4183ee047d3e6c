//! A 128-bit digest of the state, updated in O(1) for each change.
//!
//! Replicas that applied the same log have the same digest at the same index. It covers everything that they
//! must agree on: rows, counters, clients and their cached results, log time, feature level, log position and
//! oldest watchable revision. The digest of a collection of items is the wrapping sum of their xxh3-128
//! hashes, so one item can be added or removed on its own. The digest detects divergence and corruption, but
//! not tampering.

use quorate_state::{DigestInput, History, Keyspace, Metadata, RowStorage, feature};

use crate::state::State;

/// The digest without the log position and log time, which advance even when an entry changes nothing.
///
/// The feature level (cluster version) is capped at [`feature::WORK`]. Higher levels change no rows, and a
/// newer build raises the level right after restoring a backup, which must not change this digest.
pub(crate) fn content(state: &State) -> u128 {
    let input = with_rows(DigestInput::new(b'd', 128), state.metadata())
        .number(u64::from(
            state.metadata().counters.feature_level.min(feature::WORK),
        ))
        .number_u128(state.clients.digest());
    with_kv(input, state).digest()
}

/// The digest of the whole state.
pub(crate) fn state(state: &State) -> u128 {
    let input = with_rows(DigestInput::new(b's', 160), state.metadata())
        .number(u64::from(state.metadata().counters.feature_level))
        .number(state.metadata().log_time.0)
        .number(u64::from(state.applied_index.is_some()))
        .number(state.applied_index.map_or(0, |index| index.0))
        .number_u128(state.clients.digest());
    with_kv(input, state).digest()
}

/// Adds the rows of the metadata, and the counters that allocate ids and epochs.
fn with_rows(input: DigestInput, metadata: &Metadata) -> DigestInput {
    with_history(with_keyspace(input, &metadata.rows), metadata.rows.history())
        .number(metadata.counters.last_id)
        .number(metadata.counters.last_epoch)
}

fn with_keyspace<S: RowStorage>(input: DigestInput, rows: &Keyspace<S>) -> DigestInput {
    input
        .number(u64::from(rows.tag().number()))
        .number(rows.revision().0)
        .number_u128(rows.digest())
}

fn with_history(input: DigestInput, history: &History) -> DigestInput {
    input.number(history.floor().0).number(history.changes() as u64)
}

/// Adds the etcd keys, leases and users, each only if the feature level includes it.
fn with_kv(mut input: DigestInput, state: &State) -> DigestInput {
    let (kv, level) = (&state.kv, state.coordinator.feature_level());
    if level >= feature::KV {
        input = with_history(with_keyspace(input, kv.rows()), kv.rows().history());
    }
    if level >= feature::KV_LEASES {
        input = with_keyspace(input, kv.leases());
    }
    if level >= feature::KV_AUTH {
        input = with_keyspace(input, kv.auth_rows());
    }
    input
}

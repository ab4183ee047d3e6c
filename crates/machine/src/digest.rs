//! A 128-bit digest of the state, updated in O(1) for each change.
//!
//! Replicas that applied the same log have the same digest at the same index. It covers everything that they
//! must agree on: rows, counters, clients and their cached results, log time, feature level, log position and
//! history floor. The digest of a collection of items is the wrapping sum of their xxh3-128 hashes, so one
//! item can be added or removed on its own. The digest detects divergence and corruption, but not tampering.

use quorate_state::{DigestInput, feature};

use crate::state::State;

/// The state without the log position and log time, which advance even when an entry changes nothing.
///
/// Feature levels above [`feature::WORK`] are ignored. Raising them changes no rows, and a newer build raises
/// them as soon as it restores a backup, which must not change this digest.
pub(crate) fn content(state: &State) -> u128 {
    let meta = &state.metadata().rows;
    let input = DigestInput::new(b'd', 128)
        .number(u64::from(meta.tag().number()))
        .number(meta.revision().0)
        .wide(meta.digest())
        .number(meta.history().floor().0)
        .number(meta.history().changes() as u64)
        .number(state.metadata().counters.last_id)
        .number(state.metadata().counters.last_epoch)
        .number(u64::from(
            state.metadata().counters.feature_level.min(feature::WORK),
        ))
        .wide(state.clients.digest());
    with_kv(input, state).digest()
}

/// The whole state.
pub(crate) fn state(state: &State) -> u128 {
    let meta = &state.metadata().rows;
    let input = DigestInput::new(b's', 160)
        .number(u64::from(meta.tag().number()))
        .number(meta.revision().0)
        .wide(meta.digest())
        .number(meta.history().floor().0)
        .number(meta.history().changes() as u64)
        .number(state.metadata().counters.last_id)
        .number(state.metadata().counters.last_epoch)
        .number(u64::from(state.metadata().counters.feature_level))
        .number(state.metadata().log_time.0)
        .number(u64::from(state.position.is_some()))
        .number(state.position.map_or(0, |index| index.0))
        .wide(state.clients.digest());
    with_kv(input, state).digest()
}

/// Adds the etcd keys, leases and users, each only if the feature level includes it.
fn with_kv(input: DigestInput, state: &State) -> DigestInput {
    if state.metadata().counters.feature_level < feature::KV {
        return input;
    }
    let rows = state.kv.rows();
    let keys = input
        .number(u64::from(rows.tag().number()))
        .number(rows.revision().0)
        .wide(rows.digest())
        .number(rows.history().floor().0)
        .number(rows.history().changes() as u64);
    if state.metadata().counters.feature_level < feature::KV_LEASES {
        return keys;
    }
    let leases = state.kv.leases();
    let leases = keys
        .number(u64::from(leases.tag().number()))
        .number(leases.revision().0)
        .wide(leases.digest());
    if state.metadata().counters.feature_level < feature::KV_AUTH {
        return leases;
    }
    let auth = state.kv.auth_rows();
    leases
        .number(u64::from(auth.tag().number()))
        .number(auth.revision().0)
        .wide(auth.digest())
}

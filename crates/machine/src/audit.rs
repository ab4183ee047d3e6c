//! Checks that a state is consistent, by recomputing its counts, indexes and digests from the rows.
//!
//! The audit runs when a backup is restored, because the file may contain anything, and in tests after every
//! command. O(n log n).

use quorate_coordinator::ObjectCounts;
use quorate_state::{Inconsistency, Metadata};

use crate::state::State;

/// Checks every incrementally maintained value against the rows that it is derived from.
pub(crate) fn state(state: &State) -> Result<(), Inconsistency> {
    let counts = rows(state.metadata())?;
    let (meta, clients) = (&state.metadata().rows, &state.clients);
    let checks = [
        ("counts", counts == state.coordinator.object_counts),
        ("digest of the rows", meta.digest() == meta.recomputed_digest()),
        (
            "digest of etcd's rows",
            state.kv.rows().digest() == state.kv.rows().recomputed_digest(),
        ),
        ("leases of etcd's keys", state.kv.leases_are_consistent()),
        ("users of etcd's keys", state.kv.auth_is_consistent()),
        (
            "digest of the clients",
            clients.digest() == clients.recomputed_digest(),
        ),
    ];
    match checks.into_iter().find(|(_, is_correct)| !is_correct) {
        Some((what, _)) => Err(Inconsistency::Recomputed { what }),
        None => Ok(()),
    }
}

/// Checks the rows of the metadata, and counts their objects.
pub(crate) fn rows(metadata: &Metadata) -> Result<ObjectCounts, Inconsistency> {
    let counts = quorate_coordinator::audit_rows(metadata)?;
    quorate_kv::audit_rows(metadata)?;
    Ok(counts)
}

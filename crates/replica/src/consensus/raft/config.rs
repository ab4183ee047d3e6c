//! Builds openraft's configuration from the replica's timeouts and snapshot settings.

use openraft::{Config, ConfigError, SnapshotPolicy};
use quorate_types::ClusterId;
use quorate_types::limits::PROPOSAL_BYTES_IN_FLIGHT_MAX;

use crate::base::config::SnapshotEvery;
use crate::base::profile::Timing;

/// A snapshot and a purge are requested after this many bytes of log. It equals the limit on bytes in flight,
/// so that a follower that lacks one burst of writes needs no snapshot.
pub(super) const LOG_CHUNK_BYTES: usize = PROPOSAL_BYTES_IN_FLIGHT_MAX;

pub(crate) fn config(
    cluster: ClusterId,
    timing: Timing,
    snapshot: SnapshotEvery,
) -> Result<Config, ConfigError> {
    let ms = |duration: std::time::Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: cluster.to_string(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        // After an election timeout, a follower first holds a pre-vote. A replica that was cut off for a
        // while must not depose a healthy leader when it returns.
        enable_pre_vote: Some(true),
        // A leader that restarts must not race the election that its crash has started.
        enable_leader_restore: Some(false),
        // `workarounds::quiet_periods` does this instead.
        quorum_loss_probe_interval: None,
        max_payload_entries: 1_024,
        replication_lag_threshold: snapshot.entries.saturating_mul(2).max(5_000),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot.entries),
        // `workarounds::log_size` purges the log instead.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
    .validate()
}

//! The commands of elected roles, and their result. A role is an active/standby service. Its active host, the
//! holder, is elected from its candidates. A grant is one holder's tenure, named by a fencing token.

use bytes::Bytes;
use quorate_format::v1;
use quorate_state::stored_messages;

stored_messages! {
    /// A candidate's periodic report.
    RoleHeartbeat {
        role: String,
        /// The id of the candidate process.
        candidate: Bytes,
        name: String,
        priority: u32,
        ttl_ms: u64,
        /// How long the candidate waits before it preempts a lower-priority holder; `None` for never.
        preempt_after_ms: Option<u64>,
        /// Whether the candidate is ready to hold the role.
        eligible: bool,
        /// Rises with each heartbeat, so that late ones can be ignored.
        sequence: u64,
        /// The fencing token of a grant that the candidate has given up, or 0.
        released: u64,
        /// The candidate has stopped, and withdraws.
        resign: bool,
        /// The cluster id of the replica that proposed this heartbeat. It changes when a backup is restored.
        cluster: Bytes,
        /// How long that replica has been running in that cluster, by its monotonic clock.
        uptime_ms: u64,
        /// That replica's wall clock, in Unix milliseconds.
        wall_ms: u64,
    }
    /// Asks the holder of `token` (0 for the current one) to stop, and hand over to the candidate named `to`
    /// (empty for the best standby). With `revoke`, its heartbeats also stop renewing its grant.
    TransferRole { role: String, token: u64, to: String, revoke: bool }
    /// Expires a candidate, unless it has sent a heartbeat after `sequence`.
    ExpireRoleCandidate { role: String, candidate: Bytes, sequence: u64 }
    /// A role's status after a command. `token` is 0 if it is vacant. `holds` is whether the sender holds it.
    #[derive(Copy, Hash)]
    RoleStatus { token: u64, holds: bool, stop_requested: bool, revoked: bool }
}

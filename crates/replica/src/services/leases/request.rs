//! Requests to the leader about etcd leases, reports about a lease holder's connection, and responses.

use std::time::Duration;

use tokio::time::Instant;

use super::fenced::FencedProgram;

/// A request or report about an etcd lease. The response is the lease's remaining time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseRequest {
    pub(crate) lease: i64,
    /// The client connection that renews the lease or that the report is about; 0 if unknown.
    pub(crate) connection: u64,
    pub(crate) action: LeaseAction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// Queries the remaining time without renewing.
    TimeToLive,
    /// Restores the full TTL.
    Renew,
    /// Reports that this connection renewed the lease at `at`.
    HolderRenewed { at: Instant },
    /// Reports that the holder's connection broke. `host` identifies the client's host; 0 if unknown.
    HolderDisconnected { at: Instant, host: u64 },
    /// Reports that a client on `host` opened a keepalive stream and sent nothing on it. It names no lease.
    HolderReconnected { at: Instant, host: u64 },
    /// Defers the eviction of the lease's fenced program, and restores the full TTL.
    Heartbeat { unresponsive: Duration },
    /// Reports a sign of life from a client that waits for a key of the lease.
    StandbyWaits { standby: Option<FencedProgram> },
}

/// A replica's report to the leader about the connection of a lease holder. See
/// [`crate::Replica::report_holder_event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HolderEvent {
    /// A random id of the client's connection; never 0.
    pub connection: u64,
    /// A number that identifies the client's host; 0 if unknown.
    pub host: u64,
    /// When it happened.
    pub at: Instant,
    /// What happened.
    pub what: HolderEventKind,
}

/// An event on the connection of a lease holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderEventKind {
    /// The connection renewed this lease earlier. Reported again to a new leader.
    Renewed(i64),
    /// The connection that renewed this lease broke. The leader revokes the lease unless the holder returns
    /// within the grace period.
    Disconnected(i64),
    /// The client opened a keepalive stream and sent nothing on it. It may hold any lease that was renewed
    /// from the same host before.
    Reconnected,
}

impl HolderEvent {
    pub(crate) fn into_request(self) -> LeaseRequest {
        let Self {
            connection,
            host,
            at,
            what,
        } = self;
        let (lease, action) = match what {
            HolderEventKind::Renewed(lease) => (lease, LeaseAction::HolderRenewed { at }),
            HolderEventKind::Disconnected(lease) => (lease, LeaseAction::HolderDisconnected { at, host }),
            HolderEventKind::Reconnected => (0, LeaseAction::HolderReconnected { at, host }),
        };
        LeaseRequest {
            lease,
            connection,
            action,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseStatus {
    Absent,
    Alive(KvLeaseTime),
    /// Alive, and a standby waits for its fenced program.
    Awaited(KvLeaseTime),
    /// The lease's expiry has been proposed. The lease will soon be gone, or be renewable again.
    Expiring,
    /// See [`HeartbeatOutcome::Replaced`].
    Replaced,
}

/// The leader's response to the heartbeat of a fenced program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// The lease was renewed for this TTL. The program is not evicted within the fence's TTL.
    Alive(Duration),
    /// The lease does not exist.
    Ended,
    /// The program is unresponsive and a standby waits, so the proxy must kill it.
    Replaced,
    /// Like [`Self::Alive`], and the leader knows a standby for the program.
    Awaited(Duration),
}

/// The TTL and remaining time of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KvLeaseTime {
    /// The TTL in seconds, which each renewal restores.
    pub ttl_s: u64,
    /// The time until the lease expires, unless it is renewed.
    pub left: Duration,
}

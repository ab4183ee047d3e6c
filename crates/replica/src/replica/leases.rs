//! [`Replica`]'s methods for etcd leases, whose timers the leader keeps.

use std::time::Duration;

use tokio::time::Instant;

use super::handle::Replica;
use crate::base::unavailable::Unavailable;
use crate::services::leases::fenced::FencedProgram;
use crate::services::leases::request::{
    HeartbeatOutcome, HolderEvent, KvLeaseTime, LeaseAction, LeaseRequest, LeaseStatus,
};

const NO_CONNECTION: u64 = 0;

impl Replica {
    /// Renews an etcd lease from any replica. Returns `None` if the lease does not exist. If there is no
    /// leader, waits for one until `deadline`. Safe to retry after an error.
    pub async fn renew_kv_lease(
        &self,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        self.renew_kv_lease_by(NO_CONNECTION, lease, deadline).await
    }

    /// Like [`Self::renew_kv_lease`], but records which client connection renewed the lease. `connection` is
    /// a random id that is unique to the connection, or 0 if unknown. [`Self::report_holder_event`] uses the
    /// same id. Safe to retry after an error.
    pub async fn renew_kv_lease_by(
        &self,
        connection: u64,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        let request = LeaseRequest {
            lease,
            connection,
            action: LeaseAction::Renew,
        };
        self.components()?.lease_forwarder.call(request, deadline).await
    }

    /// Reports an event on a lease holder's connection to the leader. If there is no leader, waits for one
    /// until `deadline`. The report is not replicated, so send it again after a leader change if it still
    /// matters. Safe to retry after an error.
    pub async fn report_holder_event(
        &self,
        event: HolderEvent,
        deadline: Instant,
    ) -> Result<(), Unavailable> {
        let request = event.into_request();
        self.components()?.lease_forwarder.call(request, deadline).await?;
        Ok(())
    }

    /// Passes a fenced program's heartbeat to the leader, which also restores the lease's TTL.
    pub async fn fence_heartbeat(
        &self,
        lease: i64,
        unresponsive: Duration,
        deadline: Instant,
    ) -> Result<HeartbeatOutcome, Unavailable> {
        let request = LeaseRequest {
            lease,
            connection: NO_CONNECTION,
            action: LeaseAction::Heartbeat { unresponsive },
        };
        Ok(
            match self
                .components()?
                .lease_forwarder
                .status(request, deadline)
                .await?
            {
                LeaseStatus::Alive(time) => HeartbeatOutcome::Alive(Duration::from_secs(time.ttl_s)),
                LeaseStatus::Awaited(time) => HeartbeatOutcome::Awaited(Duration::from_secs(time.ttl_s)),
                LeaseStatus::Replaced => HeartbeatOutcome::Replaced,
                LeaseStatus::Absent | LeaseStatus::Expiring => HeartbeatOutcome::Ended,
            },
        )
    }

    /// Reports to the leader that a live client waits for a key of a fenced program's `lease`.
    pub async fn report_standby(
        &self,
        lease: i64,
        standby: Option<FencedProgram>,
        deadline: Instant,
    ) -> Result<(), Unavailable> {
        let request = LeaseRequest {
            lease,
            connection: NO_CONNECTION,
            action: LeaseAction::StandbyWaits { standby },
        };
        self.components()?.lease_forwarder.call(request, deadline).await?;
        Ok(())
    }

    /// Whether the leader knows a standby for the fenced program that has `lease`.
    pub async fn has_standby(&self, lease: i64, deadline: Instant) -> Result<bool, Unavailable> {
        let request = LeaseRequest {
            lease,
            connection: NO_CONNECTION,
            action: LeaseAction::TimeToLive,
        };
        let status = self
            .components()?
            .lease_forwarder
            .status(request, deadline)
            .await?;
        Ok(matches!(status, LeaseStatus::Awaited(_)))
    }

    /// Counts, in a metric, leases that kept their TTL because many client connections broke at once.
    pub fn count_spared_leases(&self, leases: usize) {
        self.inner.metrics.orphans().count_spared(leases);
    }

    /// Returns the remaining TTL of an etcd lease according to the leader, or `None` if the lease does not
    /// exist. Fails with [`Unavailable`] if the leader does not respond in time.
    pub async fn kv_lease_time(
        &self,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        let request = LeaseRequest {
            lease,
            connection: NO_CONNECTION,
            action: LeaseAction::TimeToLive,
        };
        self.components()?.lease_forwarder.call(request, deadline).await
    }
}

//! A worker's name, zone and capacity, and its utilization of that capacity.
//!
//! Capacity is `memory_mb`, or for index tasks `slots`: the number of tasks that can run at once.

use quorate_coordinator::{LeaseId, REPORTS_TAKEOVER_CAPACITY, Session, WorkKind};
use quorate_types::{Epoch, LogTime};

const DEFAULT_MEMORY_MB: u64 = 16_384;
const DEFAULT_SLOTS: u64 = 1;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WorkerProfile {
    pub(crate) session: LeaseId,
    pub(crate) epoch: Epoch,
    pub(crate) opened_at: LogTime,
    pub(crate) ttl_ms: u64,
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) prepares: bool,
    pub(crate) reports_takeover: bool,
    memory_mb: u64,
    pub(crate) slots: u64,
}

impl WorkerProfile {
    pub(crate) fn new(session: Session) -> Self {
        let capacity = |unit, default| match session.worker.capacity.get(unit) {
            None | Some(0) => default,
            Some(&size) => size,
        };
        Self {
            session: session.id,
            epoch: session.epoch,
            opened_at: session.opened_at,
            ttl_ms: session.ttl_ms,
            prepares: session.worker.prepares(),
            reports_takeover: capacity(REPORTS_TAKEOVER_CAPACITY, 0) == 1,
            memory_mb: capacity("memory_mb", DEFAULT_MEMORY_MB),
            slots: capacity("slots", DEFAULT_SLOTS),
            name: session.worker.name,
            zone: session.worker.zone,
        }
    }

    pub(crate) fn capacity(&self, kind: WorkKind) -> u64 {
        match kind {
            WorkKind::IndexTask => self.slots,
            WorkKind::DataChannel | WorkKind::QueryChannel | WorkKind::QuerySegment => self.memory_mb,
        }
    }
}

/// The weight of a worker's assignments of one kind, divided by its capacity. Only meaningful in comparisons.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Utilization(pub(crate) u64);

impl Utilization {
    pub(crate) fn new(weight: u64, capacity: u64) -> Self {
        let utilization = (u128::from(weight) << 32) / u128::from(capacity);
        Self(u64::try_from(utilization).unwrap_or(u64::MAX))
    }
}

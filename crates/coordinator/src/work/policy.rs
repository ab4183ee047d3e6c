//! The policy of each kind of work, which users can change for a pool.

use quorate_format::v1;
use quorate_state::{Rows, Table, TableTag, check_range, stored_row, stored_struct};
use quorate_types::limits::SESSION_TTL_MS_MAX;

use super::copy::STANDBYS_MAX;
use super::item::WorkKind;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::WorkerKind;
use crate::txn::Txn;

pub(crate) const POLICY: Table<WorkKind, PolicySettings> = Table::new(TableTag::Policy);
/// The kind under which a pool stores its items. They share the rules of the vector database's data channels.
pub const POOL_KIND: WorkKind = WorkKind::DataChannel;
/// The kind under which a pool stores its workers.
pub const POOL_WORKER_KIND: WorkerKind = WorkerKind::DataNode;

/// The limits within which one kind of work is placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// How long a worker may load or build without an outcome or a progress report.
    pub load_deadline_ms: u64,
    /// The share of the items that moves may keep out of service. One item may always move.
    pub move_budget_percent: u64,
    /// A worker with this many items gets no more.
    pub max_items_per_worker: Option<u64>,
    /// How long a worker keeps its items after its connection has closed; `None` for the leader's setting.
    pub restart_grace_ms: Option<u64>,
    /// How many prepared copies each item has besides its run.
    pub standbys: u64,
    /// The count of crashes at which the item with the single highest count is set aside.
    pub set_aside_after_crashes: Option<u64>,
    /// Whether an owner serves the old payload until another worker has prepared the new one.
    pub prepared_updates: bool,
}

/// Changes to a [`Policy`]. `None` changes nothing, and 0 selects the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs)] // `Policy` describes the fields.
#[non_exhaustive]
pub struct PolicySettings {
    pub load_deadline_ms: Option<u64>,
    pub move_budget_percent: Option<u64>,
    pub max_items_per_worker: Option<u64>,
    pub restart_grace_ms: Option<u64>,
    pub standbys: Option<u64>,
    pub set_aside_after_crashes: Option<u64>,
    pub prepared_updates: Option<bool>,
}

stored_struct! {
    PolicySettings <=> v1::PolicySettings {
        load_deadline_ms, move_budget_percent, max_items_per_worker, restart_grace_ms, standbys,
        set_aside_after_crashes, prepared_updates
    }
}

stored_row! {
    PolicySettings <=> v1::PolicySettings {
        load_deadline_ms, move_budget_percent, max_items_per_worker, restart_grace_ms, standbys,
        set_aside_after_crashes, prepared_updates
    }
    key WorkKind = _ => [];
}

pub(crate) fn get(rows: &impl Rows, kind: WorkKind) -> Policy {
    let set = POLICY.get(rows, kind).unwrap_or_default();
    Policy {
        load_deadline_ms: set
            .load_deadline_ms
            .unwrap_or(if kind.is_task() { 60_000 } else { 30_000 }),
        move_budget_percent: set.move_budget_percent.unwrap_or(10),
        max_items_per_worker: set.max_items_per_worker,
        restart_grace_ms: set.restart_grace_ms,
        standbys: set.standbys.unwrap_or(0),
        set_aside_after_crashes: set.set_aside_after_crashes,
        prepared_updates: set.prepared_updates.unwrap_or(false),
    }
}

pub(crate) fn is_set(rows: &impl Rows) -> bool {
    POLICY.has(rows, POOL_KIND)
}

pub(crate) fn set(txn: &mut Txn<'_>, change: &PolicySettings) -> Result<(), Rejection> {
    let old = POLICY.get(txn, POOL_KIND).unwrap_or_default();
    let merge = |name: &str, field: fn(&PolicySettings) -> Option<u64>, min: u64, max: u64| {
        let value = field(change).or(field(&old)).filter(|value| *value != 0);
        value
            .map_or(Ok(()), |value| check_range(name, value, min, max))
            .map(|()| value)
    };
    let ms_max = SESSION_TTL_MS_MAX;
    let set = PolicySettings {
        load_deadline_ms: merge("load_deadline_ms", |set| set.load_deadline_ms, 5_000, ms_max)?,
        move_budget_percent: merge("move_budget_percent", |set| set.move_budget_percent, 1, 100)?,
        max_items_per_worker: merge("max_items_per_worker", |set| set.max_items_per_worker, 1, 100_000)?,
        restart_grace_ms: merge("restart_grace_ms", |set| set.restart_grace_ms, 1, ms_max)?,
        standbys: merge("standbys", |set| set.standbys, 0, STANDBYS_MAX)?,
        set_aside_after_crashes: merge(
            "set_aside_after_crashes",
            |set| set.set_aside_after_crashes,
            2,
            1_000,
        )?,
        prepared_updates: change
            .prepared_updates
            .or(old.prepared_updates)
            .filter(|is_on| *is_on),
    };
    if set != PolicySettings::default() {
        POLICY.put(txn, POOL_KIND, &set);
    } else if is_set(txn) {
        POLICY.delete(txn, POOL_KIND);
    }
    Ok(())
}

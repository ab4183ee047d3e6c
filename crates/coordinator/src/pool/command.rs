//! The commands that change a pool, and their encoding.

use bytes::Bytes;
use quorate_format::v1;
use quorate_format::v1::pool_command::Change as StoredChange;
use quorate_state::{feature, stored_enum, stored_struct};
use quorate_types::Epoch;

use crate::object_id::LeaseId;
use crate::session::Worker;
use crate::work::command::{WorkCommand, WorkReport};
use crate::work::policy::PolicySettings;
use crate::work::target::ItemTarget;

/// A change to the pool with this name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
#[non_exhaustive]
pub struct PoolCommand {
    pub pool: String,
    pub change: PoolChange,
}

impl PoolCommand {
    /// The feature level that the command needs.
    pub fn feature_level(&self) -> u32 {
        match &self.change {
            PoolChange::SetPolicy(settings) if settings.prepared_updates.is_some() => {
                feature::PREPARED_UPDATES
            }
            PoolChange::SetPolicy(settings) if settings.set_aside_after_crashes.is_some() => {
                feature::CRASH_COUNTS
            }
            PoolChange::SetPolicy(_) => feature::LASTING_RUNS,
            PoolChange::Join { stopped: Some(_), .. } => feature::WORKER_DEADLINES,
            PoolChange::Patch { .. } => feature::ITEM_PATCHES,
            PoolChange::SetTarget { .. } => feature::ITEM_TARGETS,
            PoolChange::SetWeight { .. } => feature::ITEM_WEIGHTS,
            PoolChange::SetValue { .. } => feature::OWNER_CHECKS_AND_VALUES,
            PoolChange::Work(command) => command.feature_level().max(feature::POOLS),
            _ => feature::POOLS,
        }
    }
}

/// What a [`PoolCommand`] does.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
#[non_exhaustive]
pub enum PoolChange {
    /// Creates or changes an item.
    Put {
        key: String,
        payload: Bytes,
        weight: u64,
    },
    /// Like `Put`, but an existing item keeps the fields that are `None`.
    Patch {
        key: String,
        payload: Option<Bytes>,
        weight: Option<u64>,
    },
    /// Deletes the item with this key, if it exists.
    Delete(String),
    /// Changes the settings that are present.
    SetPolicy(PolicySettings),
    /// Changes only the weight of an item. The reply is `Stepped`, which is done if the item exists.
    SetWeight { key: String, weight: u64 },
    /// Changes only the value of an item, if that exists. An empty value is the same as none.
    SetValue { key: String, value: Bytes },
    /// Changes only the target of an item. The reply is `Stepped`, which is done if the item exists.
    SetTarget { key: String, target: Option<ItemTarget> },
    /// Opens the session of a worker, whose kind is ignored.
    Join {
        worker: Worker,
        ttl_ms: u64,
        /// The live session of this name, if the leader has seen that its worker runs nothing any more.
        stopped: Option<LeaseId>,
    },
    /// Records a worker's reports.
    Report {
        session: LeaseId,
        epoch: Epoch,
        reports: Vec<RunReport>,
    },
    /// Runs a command of the planner or of an operator.
    Work(WorkCommand),
}

impl PoolChange {
    /// The command that makes this change to `pool`.
    pub fn in_pool(self, pool: impl Into<String>) -> PoolCommand {
        PoolCommand {
            pool: pool.into(),
            change: self,
        }
    }
}

/// A report that counts only while its item has this token, so that a late copy cannot end a newer run.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct RunReport {
    pub token: u64,
    pub report: WorkReport,
}

stored_enum! {
    PoolChange <=> StoredChange {
        Put { key, payload, weight } <=> Put(v1::PutPoolItem { key, payload, weight });
        Patch { key, payload, weight } <=> Patch(v1::PatchPoolItem { key, payload, weight });
        Delete(key) <=> Delete(key);
        SetPolicy(settings) <=> SetPolicy(settings);
        SetWeight { key, weight } <=> SetWeight(v1::SetPoolItemWeight { key, weight });
        SetValue { key, value } <=> SetValue(v1::SetPoolItemValue { key, value });
        SetTarget { key, target } <=> SetTarget(v1::SetPoolItemTarget { key, target });
        Join { worker, ttl_ms, stopped } <=> Join(v1::JoinPool { worker, ttl_ms, stopped_session_id: stopped });
        Report { session, epoch, reports } <=> Report(v1::ReportRuns { session_id: session, epoch, reports });
        Work(command) <=> Work(v1::WorkCommand { command });
    }
}

stored_struct! {
    PoolCommand <=> v1::PoolCommand { pool, change }
    RunReport <=> v1::RunReport { token, report }
}

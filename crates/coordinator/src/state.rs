//! The coordinator's state as one value. The `reads` module has the methods that read it.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_state::{ChangeSet, Metadata, feature};

use crate::command::CoordinatorCommand as Command;
use crate::handlers::dispatch;
use crate::handlers::pool::mark_sessions_restored;
use crate::handlers::vector::database;
use crate::pool::command::PoolCommand;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::txn::{ObjectCounts, Txn};
use crate::vector::query::resource_group;
use crate::work::{job, worker};

/// The coordinator's state. Cloning is O(1), and any number of threads can read a clone without locks.
#[derive(Debug, Clone, Default)]
pub struct CoordinatorState {
    /// The rows and their counters.
    pub metadata: Metadata,
    /// The counts of the objects in the rows.
    pub object_counts: ObjectCounts,
}

impl CoordinatorState {
    /// The state before the first entry: the default database, feature level 1.
    pub fn genesis() -> Self {
        let mut state = Self::default();
        state.change(database::create_default);
        state
    }

    /// Applies a command, and returns its reply and its changes for watchers. A rejection changes nothing.
    /// The caller has checked that the cluster's feature level allows the command.
    pub fn apply(&mut self, command: &Command) -> Result<(Reply, Option<Arc<ChangeSet>>), Rejection> {
        self.metadata
            .transact(&mut self.object_counts, |txn| dispatch::execute(txn, command))
    }

    /// Like [`Self::apply`], for commands that are applied together or not at all.
    pub fn apply_to_pools(&mut self, commands: &[PoolCommand]) -> Result<Option<Arc<ChangeSet>>, Rejection> {
        let ((), change_set) = self.metadata.transact(&mut self.object_counts, |txn| {
            commands
                .iter()
                .try_for_each(|command| dispatch::execute_pool(txn, command).map(drop))
        })?;
        Ok(change_set)
    }

    /// Raises the feature level to `level`, and writes the rows that the new level introduces.
    pub fn raise_feature_level(&mut self, level: u32) -> Option<Arc<ChangeSet>> {
        let ((), change_set) = self.change(|txn| {
            let before = std::mem::replace(&mut txn.counters.feature_level, level);
            if before < feature::WORK && level >= feature::WORK {
                job::start_backfill_jobs(txn);
                resource_group::create_default(txn);
            }
            if before < feature::WORKER_HEALTH && level >= feature::WORKER_HEALTH {
                worker::start_tracking_progress(txn);
            }
        });
        change_set
    }

    /// Ends the routes to the workers of the cluster that this state was copied from.
    pub fn mark_restored(&mut self) -> Option<Arc<ChangeSet>> {
        self.change(mark_sessions_restored).1
    }

    /// Commits a change that cannot be rejected.
    pub(crate) fn change<T>(
        &mut self,
        change: impl FnOnce(&mut Txn<'_>) -> T,
    ) -> (T, Option<Arc<ChangeSet>>) {
        let handler = |txn: &mut Txn<'_>| Ok::<_, Infallible>(change(txn));
        let Ok(committed) = self.metadata.transact(&mut self.object_counts, handler);
        committed
    }
}

//! Which commands a replica rejects when it is short of memory.

use crate::command::CoordinatorCommand;
use crate::pool::command::{PoolChange, PoolCommand};
use crate::vector::data::command::DataCommand;
use crate::vector::index::command::IndexCommand;
use crate::vector::query::command::QueryCommand;

impl CoordinatorCommand {
    /// Whether the command adds data for a client. Sessions, roles and assignments do not count: their numbers
    /// are bounded, and a failover needs them.
    pub fn grows_state(&self) -> bool {
        match self {
            Self::CreateDatabase(_)
            | Self::CreateCollection(_)
            | Self::CreatePartition(_)
            | Self::CreateAlias(_)
            | Self::Data(DataCommand::AssignSegment { .. } | DataCommand::SaveBinlogPaths(_))
            | Self::Query(QueryCommand::Load(_) | QueryCommand::CreateResourceGroup { .. })
            | Self::Index(IndexCommand::Create(_)) => true,
            Self::AlterDatabase(alter) => !alter.set.is_empty(),
            Self::AlterCollection(alter) => !alter.set.is_empty() || alter.description.is_some(),
            Self::Pool(command) => command.grows_state(),
            _ => false,
        }
    }
}

impl PoolCommand {
    /// See [`CoordinatorCommand::grows_state`].
    pub fn grows_state(&self) -> bool {
        matches!(
            self.change,
            PoolChange::Put { .. } | PoolChange::Patch { .. } | PoolChange::SetValue { .. }
        )
    }
}

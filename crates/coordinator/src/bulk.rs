//! Which commands can take long to apply. A replica applies those on another thread than its heartbeats.

use crate::command::CoordinatorCommand;
use crate::pool::command::PoolChange;
use crate::vector::data::command::DataCommand;
use crate::work::command::WorkCommand;

/// A full batch of the planner takes tens of milliseconds of CPU time, which on a busy host can exceed the
/// election timeout.
const INLINE_OBJECTS_MAX: usize = 64;

impl CoordinatorCommand {
    /// Whether the command can take long to apply: it names many objects, or only the state shows how many it visits.
    pub fn is_bulk(&self) -> bool {
        object_count(self).is_none_or(|count| count > INLINE_OBJECTS_MAX)
    }
}

/// `None` if the count depends on the state. For example, the end of a session visits all of the worker's assignments,
/// and a new session ends the worker's previous one.
fn object_count(command: &CoordinatorCommand) -> Option<usize> {
    use CoordinatorCommand as Command;
    match command {
        Command::CreateDatabase(_)
        | Command::DropDatabase(_)
        | Command::AlterDatabase(_)
        | Command::AlterCollection(_)
        | Command::RenameCollection(_)
        | Command::CreatePartition(_)
        | Command::CreateAlias(_)
        | Command::DropAlias(_)
        | Command::AlterAlias(_)
        | Command::AllocId(_)
        | Command::ReserveTimestamps { .. }
        | Command::RoleHeartbeat(_)
        | Command::TransferRole(_)
        | Command::ExpireRoleCandidate(_) => Some(1),
        Command::CreateCollection(create) => create.partitions.try_into().ok(),
        Command::ExpireLeases { ids } => ids.is_empty().then_some(0),
        Command::Work(work) => item_count(work),
        Command::Pool(pool) => match &pool.change {
            PoolChange::Put { .. }
            | PoolChange::Patch { .. }
            | PoolChange::Delete(_)
            | PoolChange::SetWeight { .. }
            | PoolChange::SetTarget { .. }
            | PoolChange::SetValue { .. } => Some(1),
            PoolChange::Report { reports, .. } => Some(reports.len()),
            PoolChange::Work(work) => item_count(work),
            _ => None,
        },
        Command::Data(DataCommand::AssignSegment { wanted }) => Some(wanted.len()),
        Command::Data(DataCommand::SealSegments { segments }) => Some(segments.len()),
        Command::Data(DataCommand::SaveBinlogPaths(save)) => Some(save.segments.len()),
        Command::Data(DataCommand::UpdateChannelCheckpoint { channels, .. }) => Some(channels.len()),
        _ => None,
    }
}

fn item_count(command: &WorkCommand) -> Option<usize> {
    match command {
        WorkCommand::Assign { moves }
        | WorkCommand::CancelMoves { moves }
        | WorkCommand::Promote { moves } => Some(moves.len()),
        WorkCommand::Report { reports, .. } => Some(reports.len()),
        WorkCommand::ChangeCopies { changes } => Some(changes.len()),
        _ => None,
    }
}

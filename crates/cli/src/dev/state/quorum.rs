//! Explains a lost quorum, and names the next step that restores it.

use super::replica::Replica;
use crate::dev::event::RunState;

/// Fewer than a majority of the replicas are running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::dev) struct LostQuorum {
    reason: String,
    /// The replica to bring back next.
    index: usize,
    name: String,
    /// The key and the command that bring it back.
    key: char,
    command: &'static str,
}

impl LostQuorum {
    /// Uses only the states of the processes, so a slow election or a late status does not count.
    pub(super) fn detect(replicas: &[Replica]) -> Option<Self> {
        let is_running = |replica: &Replica| replica.run_state == RunState::Running;
        let running = replicas.iter().filter(|replica| is_running(replica)).count();
        let (total, needed) = (replicas.len(), replicas.len() / 2 + 1);
        if running >= needed {
            return None;
        }
        let index = replicas.iter().position(|replica| !is_running(replica))?;
        let (key, command) = match replicas[index].run_state {
            RunState::Paused => ('c', "resume"),
            _ => ('r', "start"),
        };
        Some(Self {
            reason: format!("no quorum: {running} of {total} replicas running, writes need {needed}"),
            index,
            name: replicas[index].info.name.clone(),
            key,
            command,
        })
    }

    /// The text for the live screen, which fits in 80 columns.
    pub(in crate::dev) fn with_keys(&self) -> String {
        let Self {
            reason,
            index,
            name,
            key,
            command,
        } = self;
        format!("{reason}; press {} then {key} to {command} {name}", index + 1)
    }

    /// The text for line mode.
    pub(in crate::dev) fn with_command(&self) -> String {
        format!("{}; type: {} {}", self.reason, self.command, self.name)
    }
}

//! What `quorate dev` knows of one replica: the state of its process, and its latest status.

use std::time::Duration;

use quorate_client::v1;

use crate::dev::event::RunState;
use crate::dev::monotonic_time::MonotonicTime;

/// A status older than this is stale.
const STATUS_AGE_MAX: Duration = Duration::from_millis(1_500);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::dev) struct ReplicaInfo {
    pub(in crate::dev) node: u64,
    pub(in crate::dev) name: String,
    pub(in crate::dev) client_address: String,
    pub(in crate::dev) log_path: String,
}

#[derive(Debug)]
pub(in crate::dev) struct Replica {
    pub(in crate::dev) info: ReplicaInfo,
    pub(in crate::dev) run_state: RunState,
    pub(in crate::dev) pid: Option<u32>,
    /// The latest status, and when it arrived.
    pub(in crate::dev) status: Option<(MonotonicTime, Box<v1::StatusResponse>)>,
    /// The current process has been seen as a leader, follower or learner.
    pub(super) has_joined: bool,
    pub(super) starts: u64,
}

impl Replica {
    pub(super) fn new(info: ReplicaInfo) -> Self {
        Self {
            info,
            run_state: RunState::NotStarted,
            pid: None,
            status: None,
            has_joined: false,
            starts: 0,
        }
    }

    /// The latest status, if it is recent and the process is running.
    pub(in crate::dev) fn fresh_status(&self, now: MonotonicTime) -> Option<&v1::StatusResponse> {
        let (at, status) = self.status.as_ref()?;
        (now.since(*at) < STATUS_AGE_MAX && matches!(self.run_state, RunState::Running)).then_some(status)
    }

    pub(in crate::dev) fn role_text(&self, now: MonotonicTime) -> &'static str {
        match (&self.run_state, self.fresh_status(now)) {
            (RunState::NotStarted | RunState::Exited(_), _) => "-",
            (_, Some(status)) => raft_role_name(status.role()),
            (RunState::Paused, None) => "silent",
            (RunState::Running, None) => "no reply",
        }
    }

    pub(in crate::dev) fn process_text(&self) -> String {
        match &self.run_state {
            RunState::NotStarted => "not started".to_owned(),
            RunState::Running => self
                .pid
                .map_or_else(|| "running".to_owned(), |pid| format!("pid {pid}")),
            RunState::Paused => "paused".to_owned(),
            RunState::Exited(status) => short_exit_status(status),
        }
    }
}

pub(super) fn raft_role_name(role: v1::Role) -> &'static str {
    match role {
        v1::Role::Unspecified => "unknown",
        v1::Role::Leader => "leader",
        v1::Role::Follower => "follower",
        v1::Role::Candidate => "candidate",
        v1::Role::Learner => "learner",
        v1::Role::Forming => "forming",
        v1::Role::Stopped => "fault",
    }
}

/// Shortens `signal: 9 (SIGKILL)` to `signal 9`, and `exit status: 0` to `exit 0`.
fn short_exit_status(status: &str) -> String {
    let number = |rest: &str| rest.split_whitespace().next().unwrap_or_default().to_owned();
    if let Some(rest) = status.strip_prefix("signal: ") {
        format!("signal {}", number(rest))
    } else if let Some(rest) = status.strip_prefix("exit status: ") {
        format!("exit {}", number(rest))
    } else {
        "exited".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_and_role_columns_follow_the_run_state() {
        let info = ReplicaInfo {
            node: 1,
            name: "a".to_owned(),
            client_address: String::new(),
            log_path: String::new(),
        };
        let exited = |status: &str| RunState::Exited(status.to_owned());
        let cases = [
            (RunState::NotStarted, None, "not started", "-"),
            (RunState::Running, Some(77), "pid 77", "no reply"),
            (RunState::Paused, Some(77), "paused", "silent"),
            (exited("signal: 9 (SIGKILL)"), None, "signal 9", "-"),
            (exited("exit status: 0"), None, "exit 0", "-"),
            (exited("an unknown status"), None, "exited", "-"),
        ];
        for (run_state, pid, process, role) in cases {
            let replica = Replica {
                run_state,
                pid,
                ..Replica::new(info.clone())
            };
            assert_eq!(
                (
                    replica.process_text().as_str(),
                    replica.role_text(MonotonicTime(0))
                ),
                (process, role)
            );
        }
    }
}

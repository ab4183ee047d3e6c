//! The displayed state of the cluster, which only events change.
//!
//! It reads no clock and does no I/O: every event carries its time. [`State::take_unprinted`] returns each
//! message once, for `--plain` output, and the latest messages are kept for the screen.

mod failover;
mod load;
mod quorum;
mod replica;
mod workers;

use std::collections::VecDeque;
use std::time::Duration;

use quorate_client::v1;

use super::command::ReplicaRef;
use super::event::{Action, Event, LeaderTerm, RunState, SessionState, Stage, Style};
use super::monotonic_time::MonotonicTime;

pub(super) use failover::Failover;
pub(super) use load::RequestStats;
pub(super) use replica::{Replica, ReplicaInfo};
pub(super) use workers::Workers;

use failover::Election;
use quorum::LostQuorum;

const MESSAGES_MAX: usize = 64;
const FAILURE_MESSAGE_INTERVAL: Duration = Duration::from_secs(5);
/// A user's action counts as the cause of a leader change for this long.
const CAUSE_WINDOW: Duration = Duration::from_secs(120);
/// Replaces [`CAUSE_WINDOW`] for a leadership transfer. It is shorter, because a transfer may be rejected.
const TRANSFER_CAUSE_WINDOW: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) at: MonotonicTime,
    pub(super) style: Style,
    pub(super) text: String,
}

#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) started_at: MonotonicTime,
    pub(super) profile: String,
    pub(super) directory: String,
    pub(super) workers: usize,
    /// False with `--empty`.
    pub(super) has_load: bool,
    pub(super) is_debug_build: bool,
}

/// Everything that `quorate dev` displays.
#[derive(Debug)]
pub(super) struct State {
    pub(super) settings: Settings,
    /// `host:port` of the console of any running replica.
    pub(super) console_address: String,
    /// The replicas, in the order of their names.
    pub(super) replicas: Vec<Replica>,
    /// The leader, and when it became known.
    pub(super) leader: Option<(LeaderTerm, MonotonicTime)>,
    pub(super) leaderless_since: Option<MonotonicTime>,
    pub(super) lost_quorum: Option<LostQuorum>,
    pub(super) load: RequestStats,
    pub(super) workers: Workers,
    pub(super) failover: Option<Failover>,
    pub(super) failover_count: u64,
    pub(super) stage: Stage,
    pub(super) selected_index: usize,
    /// The latest messages, oldest first.
    pub(super) messages: VecDeque<Message>,
    /// The time of the latest event.
    pub(super) now: MonotonicTime,
    last_leader: Option<LeaderTerm>,
    /// The user's last action that may cause a leader change, with its time and the leader's node id.
    last_action: Option<(MonotonicTime, u64, Action)>,
    failure_reported_at: Option<MonotonicTime>,
    unprinted: Vec<Message>,
}

impl State {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            now: settings.started_at,
            workers: Workers::new(settings.workers),
            settings,
            console_address: String::new(),
            replicas: Vec::new(),
            leader: None,
            leaderless_since: None,
            lost_quorum: None,
            load: RequestStats::default(),
            failover: None,
            failover_count: 0,
            stage: Stage::Starting("starting".to_owned()),
            selected_index: 0,
            messages: VecDeque::new(),
            last_leader: None,
            last_action: None,
            failure_reported_at: None,
            unprinted: Vec::new(),
        }
    }

    pub(super) fn set_replicas(&mut self, replicas: impl IntoIterator<Item = ReplicaInfo>) {
        self.replicas = replicas.into_iter().map(Replica::new).collect();
    }

    pub(super) fn take_unprinted(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.unprinted)
    }

    pub(super) fn index_of(&self, target: &ReplicaRef) -> Result<usize, String> {
        match target {
            ReplicaRef::Selected => Ok(self.selected_index),
            ReplicaRef::Leader => {
                let leader = self.leader.ok_or("there is no leader right now")?;
                self.index_of_node(leader.0.node)
                    .ok_or_else(|| "the leader is not one of these replicas".to_owned())
            }
            ReplicaRef::Named(name) => {
                let found = self
                    .replicas
                    .iter()
                    .position(|replica| replica.info.name == *name);
                found.ok_or_else(|| {
                    let names: Vec<&str> = self
                        .replicas
                        .iter()
                        .map(|replica| replica.info.name.as_str())
                        .collect();
                    format!(
                        "there is no replica {:?}; the replicas are {}",
                        super::command::printable_prefix(name),
                        names.join(", ")
                    )
                })
            }
        }
    }

    pub(super) fn select(&mut self, index: usize) {
        if index < self.replicas.len() {
            self.selected_index = index;
        }
    }

    /// Moves the selection by `by` rows, and wraps around.
    pub(super) fn move_selection(&mut self, by: isize) {
        let length = self.replicas.len().max(1);
        self.selected_index = (self.selected_index + length).saturating_add_signed(by) % length;
    }

    /// Whether the replica with this node id is running and has a recent status.
    pub(super) fn is_responding(&self, node: u64) -> bool {
        let replica = self
            .index_of_node(node)
            .and_then(|index| self.replicas.get(index));
        replica.is_some_and(|replica| replica.fresh_status(self.now).is_some())
    }

    pub(super) fn name_of(&self, node: u64) -> String {
        let replica = self
            .index_of_node(node)
            .and_then(|index| self.replicas.get(index));
        replica.map_or_else(|| format!("node {node}"), |replica| replica.info.name.clone())
    }

    pub(super) fn apply(&mut self, at: MonotonicTime, event: Event) {
        self.now = self.now.max(at);
        match event {
            Event::Process {
                replica,
                pid,
                run_state,
            } => self.on_process(at, replica, pid, run_state),
            Event::Status { replica, response } => self.on_status(at, replica, response),
            Event::Leader(leader) => self.on_leader(at, leader),
            Event::WriteSent => self.load.send(at),
            Event::WriteAcknowledged => self.load.acknowledge(at),
            Event::WriteFailed(why) => {
                self.load.failed += 1;
                self.on_failure(at, "a write", why);
            }
            Event::ReadCompleted => self.load.reads_completed += 1,
            Event::ReadFailed(why) => {
                self.load.reads_failed += 1;
                self.on_failure(at, "a read", why);
            }
            Event::Worker { number, session } => self.on_session(at, number, session),
            Event::Assignments { number, held } => self.workers.set_assignments(number, held),
            Event::Action { replica, action } => self.on_action(at, replica, action),
            Event::Message(style, text) => self.add_message(at, style, text),
            Event::Stage(stage) => {
                if let Stage::Starting(text) = &stage
                    && self.stage != stage
                {
                    self.add_message(at, Style::Dim, text.clone());
                }
                self.stage = stage;
            }
            Event::Tick => {}
        }
        self.update_failover();
        self.update_quorum(at);
    }

    fn update_quorum(&mut self, at: MonotonicTime) {
        if self.stage != Stage::Running {
            self.lost_quorum = None;
            return;
        }
        let lost = LostQuorum::detect(&self.replicas);
        if lost == self.lost_quorum {
            return;
        }
        let (style, text) = match &lost {
            Some(lost) => (Style::Bad, lost.with_command()),
            None => (Style::Good, "a quorum is running again".to_owned()),
        };
        // Only for line mode: on the live screen, each letter of a typed command would act as a key.
        self.unprinted.push(Message { at, style, text });
        self.lost_quorum = lost;
    }

    fn add_message(&mut self, at: MonotonicTime, style: Style, text: impl Into<String>) {
        let message = Message {
            at,
            style,
            text: text.into(),
        };
        if self.messages.len() == MESSAGES_MAX {
            self.messages.pop_front();
        }
        self.messages.push_back(message.clone());
        self.unprinted.push(message);
    }

    fn on_process(&mut self, at: MonotonicTime, index: usize, pid: Option<u32>, run_state: RunState) {
        let Some(replica) = self.replicas.get_mut(index) else {
            return;
        };
        if replica.run_state == run_state && replica.pid == pid {
            return;
        }
        let name = replica.info.name.clone();
        let has_started = matches!(run_state, RunState::Running)
            && !matches!(replica.run_state, RunState::Running | RunState::Paused);
        let message = match &run_state {
            RunState::Running if has_started => {
                replica.has_joined = false;
                replica.starts += 1;
                Some((
                    Style::Dim,
                    format!("replica {name} started, pid {}", pid.unwrap_or_default()),
                ))
            }
            RunState::Exited(status) => Some((Style::Warn, format!("replica {name} exited: {status}"))),
            RunState::Running | RunState::Paused | RunState::NotStarted => None,
        };
        let node = replica.info.node;
        let has_exited = matches!(run_state, RunState::Exited(_));
        replica.run_state = run_state;
        replica.pid = pid;
        if let Some((style, text)) = message
            && self.stage != Stage::Stopping
        {
            self.add_message(at, style, text);
        }
        // The client keeps reporting a dead leader until it learns of another.
        if has_exited && self.leader.is_some_and(|(leader, _)| leader.node == node) {
            self.on_leader(at, None);
        }
    }

    fn on_status(
        &mut self,
        at: MonotonicTime,
        index: usize,
        response: Result<Box<v1::StatusResponse>, String>,
    ) {
        let Some(replica) = self.replicas.get_mut(index) else {
            return;
        };
        // Ignore the error: the replica's process state and its log explain it.
        let Ok(status) = response else { return };
        let name = replica.info.name.clone();
        let mut messages = Vec::new();
        let known_fault = replica
            .status
            .as_ref()
            .is_some_and(|(_, known)| !known.fault.is_empty());
        if !status.fault.is_empty() && !known_fault {
            messages.push((
                Style::Bad,
                format!("replica {name} was stopped by a fault: {}", status.fault),
            ));
        }
        let is_participating = matches!(
            status.role(),
            v1::Role::Leader | v1::Role::Follower | v1::Role::Learner
        );
        if is_participating && !replica.has_joined && replica.run_state == RunState::Running {
            replica.has_joined = true;
            if replica.starts > 1 {
                let role = replica::raft_role_name(status.role());
                messages.push((Style::Good, format!("replica {name} is back as {role}")));
            }
        }
        let node = replica.info.node;
        let term = status.topology.as_ref().map_or(0, |topology| topology.term);
        let claimed = (status.role() == v1::Role::Leader).then_some(LeaderTerm { node, term });
        if let Some(change) = &status.last_leader_change
            && let Some(failover) = &mut self.failover
            && failover.finalized_at.is_none()
            && (failover.to.node, failover.to.term) == (node, change.term)
            && change.node_id == node
        {
            failover.election = Some(Election::from_proto(change));
        }
        replica.status = Some((at, status));
        for (style, text) in messages {
            self.add_message(at, style, text);
        }
        if self.leader.is_none() && claimed.is_some() && claimed == self.last_leader {
            // The leader and its term are unchanged, so the client will not report it again.
            self.on_leader(at, claimed);
        }
    }

    fn on_leader(&mut self, at: MonotonicTime, leader: Option<LeaderTerm>) {
        let Some(new) = leader else {
            if self.leader.take().is_some() {
                self.leaderless_since = Some(at);
                if self.stage != Stage::Stopping {
                    self.add_message(at, Style::Warn, "no leader");
                }
            }
            return;
        };
        self.leaderless_since = None;
        if self.leader.is_some_and(|(known, _)| known == new) {
            return;
        }
        self.leader = Some((new, at));
        let Some(last) = self.last_leader.replace(new) else {
            let name = self.name_of(new.node);
            self.add_message(at, Style::Good, format!("leader {name}, term {}", new.term));
            return;
        };
        if last == new {
            let name = self.name_of(new.node);
            self.add_message(at, Style::Good, format!("leader {name} again, term {}", new.term));
            return;
        }
        if matches!(self.stage, Stage::Starting(_)) {
            // A new cluster may need several elections, which are not failovers because no client saw them.
            let name = self.name_of(new.node);
            self.add_message(at, Style::Good, format!("leader {name}, term {}", new.term));
            return;
        }
        self.on_leader_change(at, last, new);
    }

    fn on_leader_change(&mut self, at: MonotonicTime, last: LeaderTerm, new: LeaderTerm) {
        if let Some(mut previous) = self.failover.take() {
            if previous.finalized_at.is_none() {
                previous.supersede(at, &self.load);
                self.report_failover(&previous);
            }
            self.failover = Some(previous);
        }
        let previous_finalized_at = self.failover.as_ref().and_then(|failover| failover.finalized_at);
        let is_cause = |(acted_at, node, action): &(MonotonicTime, u64, Action)| {
            let window = if *action == Action::Transfer {
                TRANSFER_CAUSE_WINDOW
            } else {
                CAUSE_WINDOW
            };
            at.since(*acted_at) < window && *node == last.node
        };
        let cause = self
            .last_action
            .take_if(|action| is_cause(action))
            .map(|(acted_at, _, action)| (acted_at, action));
        let mut failover = Failover::new(last.node, new, at, cause, previous_finalized_at);
        failover.sessions_lost_before = self.workers.fenced_total;
        failover.has_load = self.settings.has_load;
        self.failover = Some(failover);
        self.failover_count += 1;
        let (name, was) = (self.name_of(new.node), self.name_of(last.node));
        self.add_message(
            at,
            Style::Good,
            format!("leader {name}, term {} (was {was})", new.term),
        );
    }

    fn on_action(&mut self, at: MonotonicTime, index: usize, action: Action) {
        let Some(replica) = self.replicas.get(index) else {
            return;
        };
        let (name, node) = (replica.info.name.clone(), replica.info.node);
        let is_leader = self.leader.is_some_and(|(leader, _)| leader.node == node);
        let leader = if is_leader { " (the leader)" } else { "" };
        let text = match action {
            Action::Kill => format!("kill -9 {name}{leader}"),
            Action::Pause => format!("pause {name}{leader}"),
            Action::Resume => format!("resume {name}"),
            Action::Terminate => format!("stop {name}{leader}"),
            Action::Start => format!("start {name}"),
            Action::Transfer => "leadership transfer requested".to_owned(),
        };
        if action == Action::Transfer
            || (is_leader && matches!(action, Action::Kill | Action::Pause | Action::Terminate))
        {
            self.last_action = Some((at, node, action));
        }
        self.add_message(at, Style::Bold, text);
    }

    fn on_failure(&mut self, at: MonotonicTime, what: &str, why: String) {
        // Failures come in bursts, so their messages are rate-limited. The counters include them all.
        if self
            .failure_reported_at
            .is_none_or(|reported_at| at.since(reported_at) >= FAILURE_MESSAGE_INTERVAL)
        {
            self.failure_reported_at = Some(at);
            self.add_message(at, Style::Bad, format!("{what} failed: {why}"));
        }
    }

    fn on_session(&mut self, at: MonotonicTime, number: usize, session: SessionState) {
        if self.workers.set_session(number, session) {
            let workers = self.workers.len();
            self.add_message(
                at,
                Style::Good,
                format!("all {workers} workers have their sessions"),
            );
        }
        if session == SessionState::Fenced {
            self.add_message(
                at,
                Style::Warn,
                format!("the session of worker {number} was fenced; the worker is opening a new one"),
            );
        }
    }

    /// Finalizes and reports the last failover, once its measurements are complete.
    fn update_failover(&mut self) {
        let Some(mut failover) = self.failover.take() else {
            return;
        };
        if failover.try_finalize(self.now, &self.load) {
            self.report_failover(&failover);
        }
        if failover.finalized_at.is_none() {
            failover.sessions_lost = self.workers.fenced_total - failover.sessions_lost_before;
        }
        self.failover = Some(failover);
    }

    /// Adds a one-line summary of a failover.
    fn report_failover(&mut self, failover: &Failover) {
        let (from, to) = (
            self.name_of(failover.old_leader_id),
            self.name_of(failover.to.node),
        );
        let mut text = format!(
            "failover {from} -> {to}, term {}, {}: {}",
            failover.to.term,
            failover.reason(),
            failover.outage_text()
        );
        let steps = failover.steps_text();
        if !steps.is_empty() {
            text = format!("{text}; {steps}");
        }
        self.add_message(self.now, Style::Bold, text);
    }

    fn index_of_node(&self, node: u64) -> Option<usize> {
        self.replicas.iter().position(|replica| replica.info.node == node)
    }
}

#[cfg(test)]
mod tests;

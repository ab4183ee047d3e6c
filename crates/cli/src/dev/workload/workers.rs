//! The simulated workers: proxies, query nodes, data nodes and index nodes.
//!
//! A fenced worker (one whose session has ended) restarts, as it would under a supervisor. A killed worker
//! restarts too, but only after its assignments have had time to move. On a graceful shutdown the workers
//! close their sessions, if there is a leader.

use std::time::Duration;

use quorate_client::{Client, Worker, WorkerState, v1};
use quorate_workers::{SimulationConfig, WorkerName};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::dev::event::{AssignmentCounts, Event, SessionState, Style};
use crate::dev::poll::{EventSender, emit};

const SESSION_RETRY_DELAY: Duration = Duration::from_millis(500);
const RESTART_DELAY_AFTER_KILL: Duration = Duration::from_secs(8);
const SESSION_OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const ASSIGNMENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

const KINDS: [v1::WorkerKind; 4] = [
    v1::WorkerKind::Proxy,
    v1::WorkerKind::QueryNode,
    v1::WorkerKind::DataNode,
    v1::WorkerKind::IndexNode,
];

pub(in crate::dev) fn worker_name(number: usize) -> WorkerName {
    WorkerName::with_default_prefix(KINDS[number % KINDS.len()], number / KINDS.len() + 1)
}

/// Tells the workers to shut down or to simulate a crash.
#[derive(Debug, Clone, Default)]
pub(in crate::dev) struct WorkerControl {
    pub(in crate::dev) is_shutting_down: bool,
    pub(in crate::dev) kill_counts: Vec<u64>,
}

struct ControlReceiver {
    number: usize,
    kills_seen: u64,
    control: watch::Receiver<WorkerControl>,
}

enum StopReason {
    Shutdown,
    Killed,
    /// The session ended, or could not be opened.
    Fenced,
    /// The event receiver is gone.
    EventsClosed,
}

impl ControlReceiver {
    async fn stop_requested(&mut self) -> StopReason {
        let (number, kills_seen) = (self.number, self.kills_seen);
        let kills = |control: &WorkerControl| control.kill_counts.get(number).copied().unwrap_or_default();
        let current = self
            .control
            .wait_for(|control| control.is_shutting_down || kills(control) > kills_seen)
            .await;
        let current = current.map(|control| (control.is_shutting_down, kills(&control)));
        match current {
            Ok((true, _)) => StopReason::Shutdown,
            Ok((false, kills)) => {
                self.kills_seen = kills;
                StopReason::Killed
            }
            // The sender is gone, so this task is about to be aborted.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Runs and restarts one worker, until shutdown or until the event receiver is gone.
pub(in crate::dev) async fn run(
    client: Client,
    number: usize,
    events: EventSender,
    control: watch::Receiver<WorkerControl>,
) {
    let client = client.with_deadline(SESSION_OPEN_TIMEOUT);
    let name = worker_name(number);
    let mut receiver = ControlReceiver {
        number,
        kills_seen: 0,
        control,
    };
    loop {
        let starting = quorate_workers::start(
            &client,
            &name,
            SimulationConfig::default(),
            |_| {},
            |worker| worker.resource_group("default"),
        );
        let reason = tokio::select! {
            started = Box::pin(starting) => match started {
                Ok(worker) => monitor(worker, &mut receiver, &events).await,
                Err(error) => {
                    let text = format!("worker {name} cannot open a session: {error}");
                    let is_sent = emit(&events, Event::Message(Style::Warn, text)).await;
                    if is_sent { StopReason::Fenced } else { StopReason::EventsClosed }
                }
            },
            reason = receiver.stop_requested() => reason,
        };
        let delay = match reason {
            StopReason::Shutdown | StopReason::EventsClosed => return,
            StopReason::Killed => RESTART_DELAY_AFTER_KILL,
            StopReason::Fenced => SESSION_RETRY_DELAY,
        };
        let session = SessionState::Connecting;
        let held = AssignmentCounts::default();
        let is_sent = emit(&events, Event::Worker { number, session }).await
            && emit(&events, Event::Assignments { number, held }).await;
        if !is_sent {
            return;
        }
        tokio::select! {
            () = sleep(delay) => {}
            StopReason::Shutdown = receiver.stop_requested() => return,
        }
    }
}

/// Reports a worker's session state and assignment counts until it stops.
async fn monitor(worker: Worker, receiver: &mut ControlReceiver, events: &EventSender) -> StopReason {
    let number = receiver.number;
    let epoch = worker.session().epoch().0;
    let mut states = worker.state();
    let mut last_reported = AssignmentCounts::default();
    let mut ticker = interval(ASSIGNMENT_POLL_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    states.mark_changed();
    loop {
        let event = tokio::select! {
            changed = states.changed() => {
                let state = if changed.is_ok() { *states.borrow_and_update() } else { WorkerState::Closed };
                let session = match state {
                    WorkerState::Connecting => SessionState::Connecting,
                    WorkerState::Ready | WorkerState::Draining => SessionState::Ready { epoch },
                    WorkerState::Jeopardy { .. } => SessionState::Jeopardy,
                    WorkerState::Fenced | WorkerState::Closed => SessionState::Fenced,
                };
                Event::Worker { number, session }
            }
            _ = ticker.tick() => {
                let held = count_assignments(&worker);
                if held == last_reported {
                    continue;
                }
                last_reported = held;
                Event::Assignments { number, held }
            }
            reason = receiver.stop_requested() => {
                if matches!(reason, StopReason::Shutdown) {
                    // Closing times out if there is no leader. The session then expires by itself.
                    let _ = timeout(CLOSE_TIMEOUT, worker.close()).await;
                }
                // A killed worker is dropped without closing its session, which the cluster sees as a crash.
                return reason;
            }
        };
        let is_fenced = matches!(
            event,
            Event::Worker {
                session: SessionState::Fenced,
                ..
            }
        );
        if !emit(events, event).await {
            return StopReason::EventsClosed;
        }
        if is_fenced {
            return StopReason::Fenced;
        }
    }
}

fn count_assignments(worker: &Worker) -> AssignmentCounts {
    let mut held = AssignmentCounts::default();
    for assignment in worker.held() {
        match assignment.work.map(|work| work.kind()) {
            Some(v1::WorkKind::DataChannel | v1::WorkKind::QueryChannel) => held.channels += 1,
            Some(v1::WorkKind::QuerySegment) => held.segments += 1,
            Some(v1::WorkKind::IndexTask) => held.index_tasks += 1,
            Some(v1::WorkKind::Unspecified) | None => {}
        }
    }
    held
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn worker_names_cycle_through_the_kinds_and_are_unique() {
        let names: Vec<String> = (0..6).map(|number| worker_name(number).to_string()).collect();
        assert_eq!(
            names,
            ["proxy-1", "query-1", "data-1", "index-1", "proxy-2", "query-2"]
        );
        let all: BTreeSet<String> = (0..1_000).map(|number| worker_name(number).to_string()).collect();
        assert_eq!(all.len(), 1_000);
    }
}

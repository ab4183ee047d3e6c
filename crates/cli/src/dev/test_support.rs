//! Constructors of times and events for the tests of `quorate dev`.

use quorate_client::v1;

use super::event::{Action, Event, LeaderTerm, RunState, SessionState};
use super::monotonic_time::MonotonicTime;

pub(super) fn ms(ms: u64) -> MonotonicTime {
    MonotonicTime(ms * 1_000_000)
}

pub(super) fn process_event(replica: usize, pid: Option<u32>, run_state: RunState) -> Event {
    Event::Process {
        replica,
        pid,
        run_state,
    }
}

pub(super) fn status_event(replica: usize, status: v1::StatusResponse) -> Event {
    let response = Ok(Box::new(status));
    Event::Status { replica, response }
}

pub(super) fn leader_event(node: u64, term: u64) -> Event {
    Event::Leader(Some(LeaderTerm { node, term }))
}

pub(super) fn worker_event(number: usize, session: SessionState) -> Event {
    Event::Worker { number, session }
}

pub(super) fn action_event(replica: usize, action: Action) -> Event {
    Event::Action { replica, action }
}

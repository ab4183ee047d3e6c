//! What the simulated workers see of a cluster.

pub(crate) type SessionId = u64;
pub(crate) const TTL_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Report {
    Loading,
    Ready,
    Stopped,
    Failed,
}

pub(crate) struct Order {
    pub(crate) session: SessionId,
    pub(crate) item: usize,
    pub(crate) token: u64,
    pub(crate) action: Action,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Action {
    /// With the id of the copy to promote.
    Run(Option<u64>),
    Stop,
    Prepare,
    /// Drops the worker's copy, if it has one.
    Forget,
}

/// What is bad at this time. Only the oracle reads it.
pub(crate) struct Truth<'a> {
    pub(crate) is_bad_item: &'a dyn Fn(usize) -> bool,
    pub(crate) is_bad_session: &'a dyn Fn(SessionId) -> bool,
}

pub(crate) trait Control {
    /// Adds the next item. Items are numbered from 0.
    fn put(&mut self);
    fn join(&mut self, name: &str, is_strict: bool) -> SessionId;
    /// The sessions that have ended since the last call.
    fn take_ended(&mut self) -> Vec<SessionId>;
    fn expire(&mut self, session: SessionId);
    fn close(&mut self, session: SessionId);
    fn drain(&mut self, session: SessionId);
    /// Whether a draining worker must stay although it runs nothing.
    fn holds_back(&self, _session: SessionId) -> bool {
        false
    }
    fn report(&mut self, session: SessionId, reports: &[(usize, u64, Report)]);
    /// The short grace of a closed connection has passed, and these sessions have responded to a probe.
    fn disconnect(&mut self, _session: SessionId, _responded: &[SessionId]) {}
    /// The session stops or resumes responding to probes.
    fn set_frozen(&mut self, _session: SessionId, _is_frozen: bool) {}
    fn change_leader(&mut self);
    fn plan(&mut self, now: u64, truth: &Truth<'_>) -> Vec<Order>;
}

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
    pub(crate) stops: bool,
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
    fn report(&mut self, session: SessionId, reports: &[(usize, u64, Report)]);
    fn change_leader(&mut self);
    fn plan(&mut self, now: u64, truth: &Truth<'_>) -> Vec<Order>;
}

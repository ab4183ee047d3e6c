//! Reports the responses that take so long that the path to the leader needs a check.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::state::Topology;

/// Leaves a role's holder, with its TTL of three seconds, the time to change its path.
pub(crate) const OVERDUE_AFTER: Duration = Duration::from_millis(250);

impl Topology {
    pub(crate) fn report_overdue(&self) {
        self.overdue_response.notify_one();
    }

    pub(crate) async fn report_if_overdue<T>(&self, response: impl Future<Output = T>) -> T {
        self.report_if_overdue_after(OVERDUE_AFTER, response).await
    }

    pub(super) async fn report_if_overdue_after<T>(
        &self,
        limit: Duration,
        response: impl Future<Output = T>,
    ) -> T {
        tokio::pin!(response);
        if let Ok(response) = timeout(limit, &mut response).await {
            return response;
        }
        self.report_overdue();
        response.await
    }
}

/// Times the latest keepalive of a session's stream.
#[derive(Debug, Default)]
pub(crate) struct KeepaliveTimer(Option<Instant>);

impl KeepaliveTimer {
    pub(crate) fn on_sent(&mut self) {
        self.0.get_or_insert_with(|| Instant::now() + OVERDUE_AFTER);
    }

    pub(crate) fn on_response(&mut self) {
        self.0 = None;
    }

    /// Returns once for each keepalive that is overdue. Cancel-safe.
    pub(crate) async fn overdue(&mut self) {
        match self.0 {
            Some(due) => sleep_until(due).await,
            None => std::future::pending().await,
        }
        self.0 = None;
    }
}

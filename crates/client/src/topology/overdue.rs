//! Reports the responses that take so long that the path to the leader needs a check.

use std::time::Duration;

use tokio::time::timeout;

use super::state::Topology;
use crate::timers::PROBE_AFTER;

impl Topology {
    pub(crate) fn report_overdue(&self) {
        self.overdue_response.notify_one();
    }

    pub(crate) async fn report_if_overdue<T>(&self, response: impl Future<Output = T>) -> T {
        self.report_if_overdue_after(PROBE_AFTER, response).await
    }

    pub(crate) async fn report_if_overdue_after<T>(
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

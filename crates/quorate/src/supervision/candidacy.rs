//! Suspends this replica's leader priority while the program could not work here, so that no handover is undone.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::handover::TASK_RETRY_AFTER;
use crate::store::handle::KeyStore;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Never returns.
pub(crate) async fn publish(store: KeyStore) {
    let _ = store
        .health
        .state
        .subscribe()
        .wait_for(|state| state.has_program)
        .await;
    let (mut failed_term, mut retry_tasks_at) = (0, Instant::now());
    loop {
        let revision = store.read_local().map_or(0, |snapshot| snapshot.revision());
        sleep(CHECK_INTERVAL).await;
        let Ok(report) = store.own_report() else {
            continue;
        };
        if std::mem::replace(&mut failed_term, report.failed_term) != report.failed_term {
            retry_tasks_at = Instant::now() + TASK_RETRY_AFTER;
        }
        let has_current_views = report.revision >= revision;
        let can_lead = report.can_lead && has_current_views && Instant::now() >= retry_tasks_at;
        store.replica.decline_leadership(!can_lead);
    }
}

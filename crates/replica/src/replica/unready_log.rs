//! Logs what a replica waits for while it stays unready, so that its log explains an outage afterwards.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::sleep;

use super::handle::Replica;
use super::inner::ReplicaInner;
use super::status::Readiness;

/// A start or an election is over sooner, so two failed checks in a row are worth a line.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// One line a minute.
const CHECKS_PER_LINE: u64 = 12;

pub(super) async fn log_while_unready(replica: Weak<ReplicaInner>) {
    let mut failed_checks = 0;
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(replica) = replica.upgrade().map(|inner| Replica { inner }) else {
            return;
        };
        let Readiness::NotReady { why } = replica.readiness() else {
            failed_checks = 0;
            continue;
        };
        failed_checks += 1;
        if failed_checks % CHECKS_PER_LINE == 2 {
            let unreachable = Some(replica.unreachable_members().join("; ")).filter(|text| !text.is_empty());
            tracing::warn!(why, unreachable, "this replica is not ready");
        }
    }
}

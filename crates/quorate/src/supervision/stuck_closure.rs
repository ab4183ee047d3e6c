//! Detects a closure that ignores its budget. Nothing can interrupt it, so another replica must take over.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::health::closures::{ClosureRun, stuck_after};
use crate::health::problem::{Kind, Problem};
use crate::health::state::{Health, StuckClosure};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The call's error must arrive first: a client that learns of a new leader resends its calls there.
const HANDOVER_DELAY: Duration = Duration::from_millis(500);

/// Never returns.
pub(crate) async fn detect(health: Arc<Health>) {
    loop {
        if health.closures.running().is_none() {
            health.closures.started.notified().await;
        }
        sleep(CHECK_INTERVAL).await;
        if let Some(run) = health.closures.running()
            && run.started.elapsed() >= stuck_after(run.budget)
        {
            report_until_it_returns(&health, &run).await;
        }
    }
}

async fn report_until_it_returns(health: &Health, run: &Arc<ClosureRun>) {
    let is_running = || {
        health
            .closures
            .running()
            .is_some_and(|running| Arc::ptr_eq(&running, run))
    };
    // The closure may have returned in time, while this task was held up.
    if let Some(budget) = run.budget.filter(|_| is_running()) {
        let _ = run.origin.stuck.set(budget);
    }
    sleep(HANDOVER_DELAY).await;
    if !is_running() {
        return;
    }

    let (method, limit) = (&run.origin.method, stuck_after(run.budget));
    let cause = format!("a transaction is blocked: a closure of {method} has run for more than {limit:?}");
    let stuck = StuckClosure {
        problem: Problem::new(Kind::Stall, method, "", &cause),
        has_budget: run.budget.is_some(),
    };
    health
        .state
        .send_modify(|state| state.stuck_closure = Some(stuck));
    while is_running() {
        sleep(CHECK_INTERVAL).await;
    }
    health.update_quietly(|state| state.stuck_closure = None);
}

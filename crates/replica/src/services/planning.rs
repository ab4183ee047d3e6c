//! Runs `quorate-planner` on the leader, when the state has changed or a timer of the planner is due.
//!
//! The proposals of one plan are decided before the next plan is made. While there is nothing to propose, planning takes at
//! most a twentieth of a core.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_machine::Command;
use quorate_planner::{Limits, PlannerState, plan};
use quorate_types::LogTime;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::LeaderServices;

/// A new leader plans after this time: clients wait for its first answers, and the first plan reads all workers.
const AFTER_TAKEOVER: Duration = Duration::from_millis(50);
/// After a change the planner waits this long for others that come with it.
const MOMENT: Duration = Duration::from_millis(2);
/// After a plan without commands it rests for so many times as long as that one took.
const RESTS: u32 = 20;
/// How long the leader waits for the outcome of a plan.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A pause after a plan that was not executed for a passing reason.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Plans until `end`.
pub(crate) async fn run(services: LeaderServices, end: CancellationToken) {
    let planning = plan_on(&services);
    tokio::select! {
        () = planning => {}
        () = end.cancelled() => {}
    }
}

async fn plan_on(services: &LeaderServices) {
    sleep(AFTER_TAKEOVER).await;
    let (mut memory, limits) = (PlannerState::default(), Limits::default());
    let mut revisions = services.applied_state.subscribe();
    loop {
        revisions.mark_unchanged();
        let image = services.applied_state.image();
        // Log time stands still while nothing is written.
        let now = LogTime(services.proposer.now_ms().max(image.log_time().0));
        let begun = Instant::now();
        let plan = plan(&image, now, &mut memory, &limits);
        drop(image);
        let took = begun.elapsed();
        services.planning.planned(took, plan.moves);
        if !plan.commands.is_empty() {
            tracing::debug!(
                commands = plan.commands.len(),
                moves = plan.moves,
                "proposing assignment changes"
            );
            if !propose(services, &plan.commands).await {
                sleep(RETRY_PAUSE).await;
            }
            continue;
        }
        sleep(MOMENT.max(took * RESTS)).await;
        if plan.more {
            continue;
        }
        let due = plan
            .due
            .map(|due| Duration::from_millis(due.0.saturating_sub(now.0)));
        tokio::select! {
            changed = revisions.changed() => if changed.is_err() { return },
            () = sleep_until(begun + due.unwrap_or_default()), if due.is_some() => {}
        }
    }
}

/// Proposes what does not wait for one another; whether all was decided.
async fn propose(services: &LeaderServices, commands: &[Command]) -> bool {
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    let proposals = commands
        .iter()
        .map(|command| services.proposer.propose(command, None, deadline));
    let mut decided = true;
    for outcome in join_all(proposals).await {
        match outcome.map(|decided| decided.outcome) {
            Ok(Ok(_)) => {}
            Ok(Err(refusal)) => tracing::warn!(%refusal, "a planner command was rejected"),
            // What was executed of it all the same stands in the state that the next plan sees.
            Err(error) => {
                tracing::debug!(%error, "a planner command failed");
                decided = false;
            }
        }
    }
    decided
}

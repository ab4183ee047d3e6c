//! Runs the planner, which assigns work to workers, on the leader when the state changes or a timer is due.
//!
//! The next plan is made only after all commands of the previous plan have an outcome.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_coordinator::CoordinatorCommand;
use quorate_machine::Command;
use quorate_planner::{Limits, PlannerState, PoolPlanner, plan};
use quorate_types::LogTime;
use quorate_types::limits::DROPPED_SEGMENT_TTL_MS;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::context::JobContext;
use crate::state::blocking::run_blocking;

/// A new leader delays its first plan by this time, because clients are waiting for responses and the first
/// plan reads all workers.
const FIRST_PLAN_DELAY: Duration = Duration::from_millis(50);
/// The shortest pause after a plan without commands, so that changes are handled in batches.
const DEBOUNCE: Duration = Duration::from_millis(2);
/// After a plan without commands, the planner pauses for this many times as long as the plan took.
const IDLE_FACTOR: u32 = 20;
/// The same after a plan with commands. Every plan reads all workers, so a stream of puts is placed in batches.
const BUSY_FACTOR: u32 = 4;
/// A plan can also take long because the host has stalled, and items without an owner wait during the pause.
const PAUSE_MAX: Duration = Duration::from_millis(100);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn run(context: JobContext, term_ended: CancellationToken) {
    let planning = plan_forever(&context);
    tokio::select! {
        () = planning => {}
        () = term_ended.cancelled() => {}
    }
}

async fn plan_forever(context: &JobContext) {
    sleep(FIRST_PLAN_DELAY).await;
    let (mut state, mut limits) = (PlannerState::default(), Limits::default());
    let mut pools = PoolPlanner::default();
    let mut revisions = context.applied_state.subscribe();
    loop {
        revisions.mark_unchanged();
        // The image is read afterwards, so that it has every assignment that these reports are about.
        let advanced = context.progress.take();
        let image = context.applied_state.image();
        // The time in the image does not advance while nothing is written.
        let now = LogTime(context.proposer.now_ms().max(image.log_time().0));
        limits.may_purge = context.proposer.clock.has_measured(DROPPED_SEGMENT_TTL_MS);
        for (worker, work) in advanced {
            if image.worker(worker).is_some() {
                state.record_progress(worker, work);
            } else {
                pools.record_progress(worker, work);
            }
        }
        for session in context.worker_probes.responses.take() {
            pools.record_response(session);
        }
        let started = Instant::now();
        let (plan, took) = run_blocking(|| {
            let began = Instant::now();
            let mut plan = plan(&image, now, &mut state, &limits);
            pools.extend(&mut plan, &image, now, &limits);
            drop(image);
            (plan, began.elapsed())
        });
        context.planning_metrics.record_run(took, plan.moves);
        for session in plan.probes {
            context.worker_probes.requests.add(session);
        }
        if !plan.commands.is_empty() {
            tracing::debug!(
                commands = plan.commands.len(),
                moves = plan.moves,
                "proposing assignment changes"
            );
            if !propose(context, plan.commands).await {
                sleep(RETRY_PAUSE).await;
            }
            let pause_ends_at = started + took + PAUSE_MAX.min(took * BUSY_FACTOR);
            if !plan.must_run_again && Instant::now() + DEBOUNCE < pause_ends_at {
                sleep_until(pause_ends_at).await;
            }
            continue;
        }
        sleep((took * IDLE_FACTOR).clamp(DEBOUNCE, PAUSE_MAX)).await;
        if plan.must_run_again {
            continue;
        }
        let due = plan
            .next_run_at
            .map(|due| Duration::from_millis(due.0.saturating_sub(now.0)));
        tokio::select! {
            changed = revisions.changed() => if changed.is_err() { return },
            () = context.worker_probes.responses.wait() => {}
            () = sleep_until(started + due.unwrap_or_default()), if due.is_some() => {}
        }
    }
}

/// Proposes independent commands concurrently. Returns whether all of them got an outcome.
async fn propose(context: &JobContext, commands: Vec<CoordinatorCommand>) -> bool {
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    let commands: Vec<_> = commands.into_iter().map(Command::from).collect();
    let proposals = commands
        .iter()
        .map(|command| context.proposer.propose(command, None, deadline));
    let mut all_have_outcome = true;
    for outcome in join_all(proposals).await {
        match outcome.map(|result| result.outcome) {
            Ok(Ok(_)) => {}
            Ok(Err(rejection)) => tracing::warn!(refusal = %rejection, "a planner command was rejected"),
            // If the command was executed after all, the next plan sees its effect.
            Err(error) => {
                tracing::debug!(%error, "a planner command failed");
                all_have_outcome = false;
            }
        }
    }
    all_have_outcome
}

//! Runs the program's tasks on the leader, and records when they cannot work here.

use std::any::type_name;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_host::running_sleep;
use quorate_types::format_error_chain;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::health::problem::panic_message;
use crate::health::state::Health;
use crate::health::tasks::{Stall, TaskRecord};
use crate::leader_guard::{LeaderContext, LeaderGuard};

/// The error of a leader task. Any error or string converts to it with `?`.
pub type TaskError = Box<dyn std::error::Error + Send + Sync>;

const PAUSE_FIRST: Duration = Duration::from_millis(100);
/// A task that has run for this long has recovered from its earlier failures.
const PAUSE_MAX: Duration = Duration::from_secs(30);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// The path of the function that defines the future `F`.
pub(crate) fn name_of<F>() -> &'static str {
    type_name::<F>().trim_end_matches("::{{closure}}")
}

/// Runs `task` in each term of this replica, until the replica stops.
pub(crate) async fn lead<F>(
    context: &Arc<LeaderContext>,
    name: &'static str,
    mut task: impl FnMut(LeaderGuard) -> F,
) where
    F: Future<Output = Result<(), TaskError>>,
{
    let mut record = TaskRecord::new(&context.store.health, name);
    while let Some(guard) = context.next_term().await {
        tokio::select! {
            biased;
            () = guard.lost() => {}
            () = run_until_done(context, &guard, &mut record, &mut task) => guard.lost().await,
        }
        record.end_term();
    }
}

async fn run_until_done<F>(
    context: &Arc<LeaderContext>,
    guard: &LeaderGuard,
    record: &mut TaskRecord<'_>,
    task: &mut impl FnMut(LeaderGuard) -> F,
) where
    F: Future<Output = Result<(), TaskError>>,
{
    let term = guard.term();
    loop {
        if guard.wait_for_views().await.is_err() || guard.store().permission(Some(term)).await.is_err() {
            sleep(PAUSE_FIRST).await;
            continue;
        }
        record.set_running(true);
        let run = async {
            // A new guard, because the last one remembers a failed `confirm`.
            let mut run = pin!(run_once(context.guard(term, record.name), task));
            if let Ok(result) = timeout(PAUSE_MAX, &mut run).await {
                return result;
            }
            record.worked(term);
            run.await
        };
        let result = tokio::select! {
            biased;
            () = guard.store().permission_lost(term) => None,
            result = run => Some(result),
        };
        record.set_running(false);
        match result {
            Some(Ok(())) => return record.worked(term),
            Some(Err(why)) if guard.is_valid() => sleep(pause_after(record.failed(term, &why))).await,
            _ => sleep(PAUSE_FIRST).await,
        }
    }
}

async fn run_once<F>(guard: LeaderGuard, task: &mut impl FnMut(LeaderGuard) -> F) -> Result<(), String>
where
    F: Future<Output = Result<(), TaskError>>,
{
    match AssertUnwindSafe(async { task(guard.clone()).await })
        .catch_unwind()
        .await
    {
        Ok(Ok(())) if guard.was_unconfirmed() => Err("it could not confirm its leadership".to_owned()),
        Ok(result) => result.map_err(|error| format_error_chain(&*error)),
        Err(panic) => Err(format!("it panicked: {}", panic_message(&*panic))),
    }
}

fn pause_after(failures: u32) -> Duration {
    PAUSE_FIRST
        .saturating_mul(2_u32.saturating_pow(failures - 1))
        .min(PAUSE_MAX)
}

/// Records that the program's runtime or a view is stuck. Raft has its own threads, so it would keep such a leader
/// for ever.
pub(crate) async fn detect_stalls(context: Arc<LeaderContext>, program: Handle) {
    // The limit doubles, because a cause that all replicas share would otherwise end every term after a few seconds.
    // It stays up for a while, because a resent call brings its cause back.
    let (mut limit, mut last_stall) = (STALL_TIMEOUT, Instant::now());
    while let Some(guard) = context.next_term().await {
        if last_stall.elapsed() >= STALL_TIMEOUT_MAX {
            limit = STALL_TIMEOUT;
        }
        let mut probe = AbortOnDropHandle::new(program.spawn(async move { guard.wait_for_views().await }));
        tokio::select! {
            biased;
            _ = &mut probe => {}
            () = sleep_outside_closures(&context.store.health, limit) => {
                let _stall = Stall::new(&context.store.health);
                context.store.stopped.run_until_cancelled(probe).await;
                (limit, last_stall) = ((limit * 2).min(STALL_TIMEOUT_MAX), Instant::now());
            }
        }
        sleep(STALL_CHECK_INTERVAL).await;
    }
}

/// The time in closures does not count: one may block the runtime's only thread, and has a budget of its own.
async fn sleep_outside_closures(health: &Health, duration: Duration) {
    let mut remaining = duration;
    while !remaining.is_zero() {
        let (started, before) = (Instant::now(), health.closures.total_time());
        running_sleep(remaining).await;
        let in_closures = health.closures.total_time().saturating_sub(before);
        remaining = (remaining + in_closures).saturating_sub(started.elapsed());
    }
}

//! Runs the program's tasks on the leader, and gives leadership away when they cannot work here.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_types::format_error_chain;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::leader_guard::{LeaderContext, LeaderGuard};

/// The error of a leader task. Any error or string converts to it with `?`.
pub type TaskError = Box<dyn std::error::Error + Send + Sync>;

const PAUSE_FIRST: Duration = Duration::from_millis(100);
/// A task that has run for this long has recovered from its earlier failures.
const PAUSE_MAX: Duration = Duration::from_secs(30);
const FAILURES_BEFORE_TRANSFER: u32 = 5;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Runs `task` in each term of this replica, until the replica stops.
pub(crate) async fn lead<F>(context: &LeaderContext, mut task: impl FnMut(LeaderGuard) -> F)
where
    F: Future<Output = Result<(), TaskError>>,
{
    // Counted across terms, so that a task that fails on every replica moves leadership ever more rarely.
    let mut failures = 0;
    while let Some(guard) = context.next_term().await {
        let started = Instant::now();
        let failure = tokio::select! {
            biased;
            () = guard.lost() => None,
            result = run_once(&guard, &mut task) => result.err(),
        };
        if failure.is_none() {
            guard.lost().await;
        }
        if started.elapsed() >= PAUSE_MAX {
            failures = 0;
        }
        let Some(why) = failure.filter(|_| guard.is_valid()) else {
            continue;
        };
        let pause = pause_after(failures);
        failures += 1;
        tracing::warn!(
            why,
            failures,
            ?pause,
            "a leader task failed; it starts again after a pause"
        );
        if timeout(pause, guard.lost()).await.is_err() && failures >= FAILURES_BEFORE_TRANSFER {
            resign(&guard, "a leader task keeps failing").await;
        }
    }
}

async fn run_once<F>(guard: &LeaderGuard, task: &mut impl FnMut(LeaderGuard) -> F) -> Result<(), String>
where
    F: Future<Output = Result<(), TaskError>>,
{
    guard.wait_for_views().await.map_err(|error| error.to_string())?;
    match AssertUnwindSafe(async { task(guard.clone()).await })
        .catch_unwind()
        .await
    {
        Ok(Ok(())) if guard.was_unconfirmed() => Err("it could not confirm its leadership".to_owned()),
        Ok(result) => result.map_err(|error| format_error_chain(&*error)),
        Err(_) => Err("it panicked".to_owned()),
    }
}

fn pause_after(earlier_failures: u32) -> Duration {
    PAUSE_FIRST
        .saturating_mul(2_u32.saturating_pow(earlier_failures))
        .min(PAUSE_MAX)
}

/// Gives leadership away while the program's runtime or a view is stuck. Raft has its own threads, so it would
/// keep such a leader for ever.
pub(crate) async fn resign_when_stalled(context: LeaderContext, program: Handle) {
    // It doubles, because a cause that all replicas share would otherwise end every term after a few seconds.
    let mut limit = STALL_TIMEOUT;
    while let Some(guard) = context.next_term().await {
        let probe = guard.clone();
        let probe = AbortOnDropHandle::new(program.spawn(async move { probe.wait_for_views().await }));
        match timeout(limit, probe).await {
            Ok(Ok(Ok(()))) => limit = STALL_TIMEOUT,
            Err(_) if guard.is_valid() => {
                resign(
                    &guard,
                    "the program's runtime is blocked, or a view is far behind",
                )
                .await;
                limit = (limit * 2).min(STALL_TIMEOUT_MAX);
            }
            _ => {}
        }
        sleep(STALL_CHECK_INTERVAL).await;
    }
}

async fn resign(guard: &LeaderGuard, why: &str) {
    let replica = &guard.store().replica;
    // In turn, because two sick replicas could otherwise keep choosing each other.
    let members = replica.committed_members().await.unwrap_or_default();
    let me = replica.identity().map(|(_, node)| node);
    let voters = members
        .iter()
        .filter(|(_, is_voter)| *is_voter)
        .map(|(member, _)| member.node);
    let mut others: Vec<_> = voters.filter(|node| Some(*node) != me).collect();
    others.sort_by_key(|node| (Some(*node) < me, *node));
    for node in others {
        let transfer = replica.transfer_leadership(Some(node), Instant::now() + TRANSFER_TIMEOUT);
        if Box::pin(transfer).await.is_ok() {
            return tracing::warn!(why, "transferred leadership to another replica");
        }
    }
    tracing::warn!(why, "no other replica could take over");
}

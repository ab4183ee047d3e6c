//! The queue in virtual time. A sleep with the turn stands for a closure.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::methods::{ESTIMATE_TTL, METHODS_MAX, Method, Methods};
use super::turns::{NoTurn, Queue};

const TIMEOUT: Duration = Duration::from_secs(20);
const DEADLINE: Duration = Duration::from_secs(2);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[derive(Clone, Default)]
struct Leader {
    queue: Arc<Queue>,
    method: Method,
    commit: Duration,
}

impl Leader {
    fn start() -> Self {
        let leader = Self::default();
        tokio::spawn(Arc::clone(&leader.queue).expire_offers());
        leader
    }

    /// Returns the time until the commit's end.
    async fn run(&self, closure: Duration, deadline: Option<Duration>) -> Result<Duration, NoTurn> {
        let began = Instant::now();
        let mut ticket = self
            .queue
            .enter(&self.method, deadline.map(|deadline| began + deadline))?;
        let turn = ticket.turn(TIMEOUT).await?;
        sleep(closure).await;
        ticket.record_run(closure);
        drop((ticket, turn));
        sleep(self.commit).await;
        self.method.stats().recent_commits.record(self.commit);
        Ok(began.elapsed())
    }

    /// Sends calls for a minute, with these closures in rotation. Returns whether each ran, and its latency.
    async fn load(&self, per_second: u64, closures: &[u64]) -> Vec<(bool, Duration)> {
        let calls = (0..60 * per_second)
            .zip(closures.iter().cycle())
            .map(|(number, &closure)| {
                let leader = self.clone();
                tokio::spawn(async move {
                    sleep(ms(1_000 * number / per_second)).await;
                    let began = Instant::now();
                    (
                        leader.run(ms(closure), Some(DEADLINE)).await.is_ok(),
                        began.elapsed(),
                    )
                })
            });
        join_all(calls).await.into_iter().map(Result::unwrap).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn at_three_times_the_capacity_the_calls_that_run_meet_their_deadlines_and_the_rest_fail_at_once() {
    let calls = Leader::start().load(60, &[50]).await;
    let (ran, rejected): (Vec<_>, Vec<_>) = calls.into_iter().partition(|(has_run, _)| *has_run);
    assert!(ran.len() >= 60 * 20, "{}", ran.len());
    assert!(ran.iter().all(|(_, latency)| *latency < DEADLINE));
    let late = rejected.iter().filter(|(_, latency)| !latency.is_zero()).count();
    assert!(late < rejected.len() / 50, "{late} of {}", rejected.len());
}

#[tokio::test(start_paused = true)]
async fn closures_that_the_median_underestimates_still_meet_their_deadlines() {
    let calls = Leader::start().load(60, &[1, 1, 148]).await;
    assert!(calls.iter().all(|(_, latency)| *latency < DEADLINE));
    assert!(calls.iter().filter(|(has_run, _)| *has_run).count() >= 60 * 16);
}

#[tokio::test(start_paused = true)]
async fn slow_commits_get_their_time_and_cause_no_rejection_below_the_capacity() {
    let with_commit = |commit| Leader {
        commit,
        ..Leader::start()
    };
    let calls = with_commit(ms(700)).load(60, &[50]).await;
    let in_time = calls
        .iter()
        .filter(|(has_run, latency)| *has_run && *latency < DEADLINE);
    assert!(in_time.count() >= 60 * 19);
    let calls = with_commit(ms(1_500)).load(15, &[1, 99]).await;
    assert!(calls.iter().all(|(has_run, _)| *has_run));
}

#[tokio::test(start_paused = true)]
async fn below_the_capacity_no_call_is_rejected_or_delayed() {
    let calls = Leader::start().load(19, &[50]).await;
    assert!(calls.iter().all(|call| *call == (true, ms(50))));
}

#[tokio::test(start_paused = true)]
async fn only_many_recent_slow_runs_cause_rejections_and_never_in_an_empty_queue() {
    for (slow_runs, pause, want) in [(4, ms(0), 10), (9, ms(0), 1), (9, ESTIMATE_TTL, 10)] {
        let leader = Leader::start();
        for _ in 0..slow_runs {
            leader.run(ms(7_000), None).await.unwrap();
        }
        sleep(pause).await;
        let burst = join_all((0..10).map(|_| leader.run(ms(1), Some(DEADLINE)))).await;
        assert_eq!(burst.iter().flatten().count(), want, "{slow_runs} {pause:?}");
        assert_eq!(leader.method.stats().rejections, 10 - want as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_without_a_deadline_waits_for_as_long_as_the_queue_moves() {
    let leader = Leader::start();
    let moving = join_all((0..5).map(|_| leader.run(TIMEOUT / 2, None))).await;
    assert_eq!(moving, [1, 2, 3, 4, 5].map(|count| Ok(TIMEOUT / 2 * count)));
    let blocked = join_all((0..2).map(|_| leader.run(TIMEOUT * 2, None))).await;
    assert_eq!(blocked, [Ok(TIMEOUT * 2), Err(NoTurn::Blocked)]);
}

#[tokio::test(start_paused = true)]
async fn waiters_that_are_not_polled_are_skipped_and_return_to_their_positions() {
    let leader = Leader::start();
    let mut waiters = Vec::from_iter((0..1_000).map(|_| Box::pin(leader.run(ms(10), None))));
    assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
    waiters.remove(0).await.unwrap();
    assert!(leader.run(ms(0), None).await.unwrap() <= ms(20));

    let (_, newer, returned) = tokio::join!(
        leader.run(ms(10), None),
        leader.run(ms(10), None),
        waiters.remove(0)
    );
    returned.unwrap();
    assert_eq!(newer, Ok(ms(30)));
    drop(waiters);
    assert_eq!(leader.method.stats().queued, 0);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_responds_slowly_gets_a_turn_in_a_queue_that_is_never_empty() {
    let leader = Leader::start();
    let slow = async {
        let mut ticket = leader.queue.enter(&leader.method, None).unwrap();
        let mut turn = pin!(ticket.turn(TIMEOUT));
        while turn.as_mut().now_or_never().is_none() {
            sleep(ms(23)).await;
        }
    };
    let busy = (0..2).map(async |_| {
        for _ in 0..10 {
            leader.run(ms(100), None).await.unwrap();
        }
    });
    tokio::select! {
        biased;
        _ = join_all(busy) => panic!("the slow waiter has starved"),
        () = sleep(ms(1)).then(|()| slow) => {}
    }
}

#[test]
fn clients_cannot_create_series_without_end() {
    let methods = Methods::default();
    (0..2 * METHODS_MAX).for_each(|number| drop(methods.get(&number.to_string())));
    assert_eq!(methods.all().len(), METHODS_MAX + 1);
}

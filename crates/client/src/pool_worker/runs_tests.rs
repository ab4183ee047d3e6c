//! Tests of the table of runs, in virtual time.

use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::run_order::Action;
use quorate_api::v1::run_report::State;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, advance, timeout};

use super::item::{Item, ItemGuard};
use super::monitor::{PoolWorkerMonitor, PoolWorkerState};
use super::runs::{Handler, Runs};
use super::tasks::Tasks;
use crate::error::Error;

const MINUTE: Duration = Duration::from_secs(60);

struct Test {
    runs: Runs,
    monitor: PoolWorkerMonitor,
    guards: UnboundedReceiver<ItemGuard>,
}

impl Test {
    fn new(stop_timeout: Option<Duration>) -> Self {
        let (monitor, (sender, guards)) = (PoolWorkerMonitor::new(), unbounded_channel());
        let handler = Handler::of_items(move |item: Item| {
            sender.send(item.guard()).unwrap();
            std::future::ready(if item.key == "bad" {
                Err("bad".into())
            } else {
                Ok(())
            })
        });
        let runs = Runs::new(handler, Tasks::new(stop_timeout, monitor.clone()));
        Self {
            runs,
            monitor,
            guards,
        }
    }

    fn order(&mut self, action: Action, key: &str) {
        let order = v1::RunOrder {
            action: action.into(),
            key: key.into(),
            ..Default::default()
        };
        assert_eq!(self.runs.on_order(order), None);
    }

    async fn start(&mut self, key: &str) -> ItemGuard {
        self.order(Action::Run, key);
        self.guards.recv().await.unwrap()
    }

    async fn report(&mut self) -> Option<State> {
        Some(
            timeout(MINUTE, self.runs.next_report())
                .await
                .ok()?
                .unwrap()
                .state(),
        )
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_is_reported_as_ended_only_after_its_guard_is_dropped() {
    let cases: [(_, &[Action], _); 3] = [
        ("a", &[Action::Stop, Action::Stop], State::Stopped),
        ("b", &[Action::Forget, Action::Stop], State::Stopped),
        ("bad", &[], State::Failed),
    ];
    let mut test = Test::new(None);
    for (key, orders, want) in cases {
        let guard = test.start(key).await;
        orders.iter().for_each(|action| test.order(*action, key));
        assert_eq!(test.report().await, None);
        assert!(guard.is_cancelled());
        assert_eq!(test.monitor.state().stuck, [key]);
        drop(guard);
        assert_eq!(test.report().await, Some(want));
        assert_eq!(test.monitor.state(), PoolWorkerState::default());
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_stop_timeout_ends_the_wait_of_a_worker_that_leaves() {
    for stop_timeout in [None, Some(MINUTE)] {
        let mut test = Test::new(stop_timeout);
        let (_stuck, slow) = (test.start("stuck").await, test.start("slow").await);
        assert!(timeout(MINUTE / 4, test.runs.stop_all()).await.is_err());
        assert!(test.monitor.state().stuck.is_empty());
        drop(slow);
        match (timeout(MINUTE, test.runs.stop_all()).await, stop_timeout) {
            (Ok(Err(Error::StopTimeout { keys })), Some(_)) => assert_eq!(keys, ["stuck"]),
            (Err(_), None) => {}
            other => panic!("{other:?}"),
        }
        drop(test.runs);
        assert_eq!(test.monitor.state().stuck, ["stuck"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_run_fails_the_worker_only_once_its_item_is_lost() {
    for is_session_lost in [false, true] {
        let mut test = Test::new(None);
        let _guard = test.start("a").await;
        assert_eq!(test.report().await, Some(State::Ready));
        test.runs.set_deadline(Instant::now());
        assert_eq!(test.report().await, None, "an outage ends no worker");
        let failing = async {
            if is_session_lost {
                return test.runs.clear_lost().await;
            }
            test.order(Action::Forget, "a");
            test.runs.next_report().await.map(drop)
        };
        let failed = timeout(Duration::ZERO, failing).await.unwrap();
        assert!(matches!(failed, Err(Error::StopTimeout { keys }) if keys == ["a"]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_sees_the_deadline_before_the_worker_does_and_a_renewal_does_not_undo_that() {
    let mut test = Test::new(None);
    test.runs.set_deadline(Instant::now() + MINUTE);
    let guard = test.start("a").await;
    test.runs.set_deadline(Instant::now() + MINUTE * 2);
    advance(MINUTE).await;
    assert!(!guard.is_cancelled());
    advance(MINUTE).await;
    assert!(guard.is_cancelled());
    test.runs.set_deadline(Instant::now() + MINUTE);
    assert!(guard.is_cancelled());
    drop(guard);
    assert_eq!(test.report().await, Some(State::Stopped));
}

#[tokio::test(start_paused = true)]
async fn a_late_order_starts_only_after_a_timely_renewal() {
    let mut test = Test::new(None);
    for _ in 0..3 {
        test.runs.set_deadline(Instant::now());
        assert_eq!(test.report().await, None);
        test.order(Action::Run, "a");
    }
    assert!(test.guards.is_empty());
    test.runs.set_deadline(Instant::now() + MINUTE);
    assert_eq!(test.report().await, Some(State::Ready));
    let guard = test.guards.recv().await.unwrap();
    assert!(!guard.is_cancelled());
    drop(test);
    assert!(guard.is_cancelled());
}

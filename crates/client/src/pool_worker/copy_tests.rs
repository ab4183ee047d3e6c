//! Tests of copies in the table of runs, in virtual time. Each test acts for the handlers.

use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use prost::Message;
use quorate_api::v1;
use quorate_api::v1::copy_order::Action::{Prepare, Promote};
use quorate_api::v1::run_order::Action;
use quorate_api::v1::run_report::State;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, advance, timeout};

use super::copy::ItemCopy;
use super::monitor::PoolWorkerMonitor;
use super::runs::{Handler, Runs};
use super::tasks::Tasks;

const MINUTE: Duration = Duration::from_secs(60);

struct Test {
    runs: Runs,
    started: UnboundedReceiver<ItemCopy>,
}

impl Test {
    async fn with_prepared_copy() -> (Self, ItemCopy) {
        let (sender, started) = unbounded_channel();
        let handler = Handler::of_copies(move |copy| {
            sender.send(copy).unwrap();
            pending()
        });
        let runs = Runs::new(handler, Tasks::new(None, PoolWorkerMonitor::new()));
        let mut test = Self { runs, started };
        test.copy_order(Prepare, 1);
        assert_eq!(test.report().await, None);
        let copy = test.started.try_recv().unwrap();
        copy.loading();
        assert_eq!(test.report().await, Some((1, State::Loading)));
        assert!(copy.ownership().now_or_never().is_none());
        assert_eq!(test.report().await, Some((1, State::Ready)));
        (test, copy)
    }

    fn order(&mut self, action: Action, token: u64, payload: Vec<u8>) {
        let order = v1::RunOrder {
            action: action.into(),
            key: "a".into(),
            token,
            payload,
            weight: 1,
            value: b"v".into(),
        };
        assert_eq!(self.runs.on_order(order), None);
    }

    fn copy_order(&mut self, action: v1::copy_order::Action, token: u64) {
        let order = v1::CopyOrder {
            action: action.into(),
            payload: b"p".into(),
            copy: 1,
        };
        self.order(Action::Unspecified, token, order.encode_to_vec());
    }

    async fn report(&mut self) -> Option<(u64, State)> {
        let report = timeout(MINUTE, self.runs.next_report()).await.ok()?.unwrap();
        Some((report.token, report.state()))
    }
}

#[tokio::test(start_paused = true)]
async fn a_promoted_copy_is_ready_only_when_its_handler_says_so() {
    let (mut test, copy) = Test::with_prepared_copy().await;
    test.copy_order(Promote, 2);
    test.copy_order(Promote, 2);
    test.order(Action::Forget, 1, Vec::new());
    let item = copy.ownership().await.unwrap();
    assert_eq!((item.token, &item.payload[..]), (2, &b"p"[..]));
    assert_eq!(item.value(), b"v");
    assert_eq!(test.report().await, Some((2, State::Loading)));
    assert_eq!(test.report().await, None);
    let table: Vec<_> = test
        .runs
        .reports(None)
        .map(|run| (run.token, run.state()))
        .collect();
    assert_eq!(table, [(2, State::Started)]);
    let before = Instant::now();
    item.ready();
    assert_eq!(test.report().await, Some((2, State::Ready)));
    assert!(before.elapsed().is_zero() && test.started.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_deadline_spares_a_copy_but_withholds_its_token() {
    let (mut test, copy) = Test::with_prepared_copy().await;
    test.runs.set_deadline(Instant::now());
    assert_eq!(test.report().await, None);
    test.copy_order(Promote, 2);
    assert_eq!(test.report().await, None);
    assert!(copy.ownership().now_or_never().is_none());
    assert!(!copy.guard().is_cancelled());
    test.runs.set_deadline(Instant::now() + MINUTE / 2);
    assert_eq!(copy.ownership().await.unwrap().token, 2);
    assert_eq!(test.report().await, Some((2, State::Loading)));
    assert!(!copy.guard().is_cancelled());
    advance(MINUTE / 2).await;
    assert!(copy.guard().is_cancelled());
    assert_eq!(test.report().await, Some((2, State::Stopped)));
    assert!(copy.ownership().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_stuck_copy_that_is_forgotten_does_not_end_the_worker() {
    let (mut test, copy) = Test::with_prepared_copy().await;
    let _guard = copy.guard();
    test.order(Action::Forget, 1, Vec::new());
    assert_eq!(test.report().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_copy_is_replaced_only_after_it_has_ended() {
    let (mut test, old) = Test::with_prepared_copy().await;
    let guard = old.guard();
    test.order(Action::Stop, 1, Vec::new());
    test.copy_order(Promote, 2);
    test.copy_order(Promote, 3);
    assert_eq!(test.report().await, Some((2, State::Stopped)));
    assert_eq!(test.report().await, None);
    assert!(old.ownership().await.is_err() && test.started.is_empty());
    drop(guard);
    assert_eq!(test.report().await, Some((1, State::Stopped)));
    let new = test.started.recv().await.unwrap();
    assert_eq!(new.ownership().await.unwrap().token, 3);
    assert_eq!(test.report().await, Some((3, State::Loading)));
    assert_eq!(test.report().await, None);
}

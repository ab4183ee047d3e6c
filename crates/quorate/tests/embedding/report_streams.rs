//! Rules 13 and 14 of pool.proto, on raw streams.

use std::time::Duration;

use futures_util::stream;
use quorate::TestCoordinator;
use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind as RequestKind;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use quorate_api::v1::pools_client::PoolsClient;
use quorate_api::v1::run_order::Action;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status, Streaming};

use crate::cluster::{soon, write};

const QUIET: Duration = Duration::from_secs(1);

struct Worker {
    requests: mpsc::UnboundedSender<RequestKind>,
    responses: Streaming<v1::JoinPoolResponse>,
    /// Resumes the session.
    open: v1::OpenPoolSession,
}

fn named(name: &str) -> v1::OpenPoolSession {
    v1::OpenPoolSession {
        pool: "pool".into(),
        name: name.into(),
        ttl_ms: 600_000,
        ..Default::default()
    }
}

fn report(token: u64, data: &[u8]) -> v1::ItemReport {
    v1::ItemReport {
        key: "a".into(),
        token,
        data: data.into(),
    }
}

impl Worker {
    async fn join(coordinator: &TestCoordinator, mut open: v1::OpenPoolSession, has_header: bool) -> Self {
        let (requests, mut outgoing) = mpsc::unbounded_channel();
        requests.send(RequestKind::Open(open.clone())).unwrap();
        let mut request = Request::new(stream::poll_fn(move |context| {
            let polled = outgoing.poll_recv(context);
            polled.map(|kind| Some(v1::JoinPoolRequest { kind: Some(kind?) }))
        }));
        if has_header {
            request
                .metadata_mut()
                .insert("quorate-reports-and-values", 1.into());
        }
        let mut client = PoolsClient::new(coordinator.client().leader_channel());
        let mut responses = client.join_pool(request).await.unwrap().into_inner();
        let Some(ResponseKind::Opened(opened)) = responses.message().await.unwrap().unwrap().kind else {
            panic!("not opened")
        };
        (open.session_id, open.epoch) = (opened.session_id, opened.epoch);
        Self {
            requests,
            responses,
            open,
        }
    }

    /// The orders and the number of permits, until the stream is quiet.
    async fn read(&mut self) -> Result<(Vec<v1::RunOrder>, usize), Status> {
        let (mut orders, mut permits) = (Vec::new(), 0);
        while let Ok(response) = timeout(QUIET, self.responses.message()).await {
            match response?.unwrap().kind.unwrap() {
                ResponseKind::Order(order) => orders.push(order),
                ResponseKind::ItemReportsWanted(_) => permits += 1,
                other => panic!("{other:?}"),
            }
        }
        Ok((orders, permits))
    }

    fn send(&self, reports: Vec<v1::ItemReport>) {
        let batch = RequestKind::ItemReports(v1::ItemReports { reports });
        self.requests.send(batch).unwrap();
    }
}

/// The owner of the items `a` and `b`, which has read its first permit, and the token of `a`.
async fn start(has_header: bool) -> (TestCoordinator, Worker, u64) {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let put = write(coordinator.leader(), |tx| {
        tx.put_item("pool", "a", b"", 1);
        tx.put_item("pool", "b", b"", 1);
    });
    put.await.unwrap();
    let mut worker = Worker::join(&coordinator, named("owner"), has_header).await;
    let (mut runs, mut permits) = (Vec::new(), 0);
    while runs.len() < 2 {
        let (orders, more) = soon(worker.read()).await.unwrap();
        runs.extend(orders);
        permits += more;
    }
    assert_eq!(permits, usize::from(has_header));
    for run in &runs {
        let ready = v1::RunReport {
            state: v1::run_report::State::Ready.into(),
            key: run.key.clone(),
            token: run.token,
            ..Default::default()
        };
        worker.requests.send(RequestKind::Report(ready)).unwrap();
    }
    sleep(QUIET).await;
    let token = runs.iter().find(|run| run.key == "a").unwrap().token;
    (coordinator, worker, token)
}

fn kept(coordinator: &TestCoordinator) -> Option<Vec<u8>> {
    let reports = coordinator.leader().reports("pool", "a").unwrap();
    reports["a"].as_ref().map(|report| report.data.to_vec())
}

async fn set_value(coordinator: &TestCoordinator, value: &[u8]) {
    let set = write(coordinator.leader(), |tx| tx.set_item_value("pool", "a", value));
    set.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_header_gets_no_permit_and_no_value() {
    let (coordinator, mut worker, _) = start(false).await;
    set_value(&coordinator, b"v").await;
    assert_eq!(worker.read().await.unwrap(), (Vec::new(), 0));
    worker.send(Vec::new());
    assert_eq!(worker.read().await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test(start_paused = true)]
async fn batches_are_paced_and_change_no_stored_state() {
    let (coordinator, mut worker, token) = start(true).await;
    let position = async || {
        let mut client = PoolsClient::new(coordinator.client().leader_channel());
        let listed = client.list_pools(v1::ListPoolsRequest {}).await.unwrap();
        listed.into_inner().position.unwrap()
    };
    let (before, began) = (position().await, Instant::now());
    for number in 0..10 {
        worker.send(vec![report(token, &[number; 256]); 1_024]);
        let permit = soon(worker.responses.message()).await.unwrap().unwrap();
        assert!(matches!(permit.kind, Some(ResponseKind::ItemReportsWanted(_))));
        assert_eq!(kept(&coordinator).unwrap(), [number; 256]);
    }
    assert!(began.elapsed() >= Duration::from_secs(2));
    assert_eq!(position().await, before);
}

#[tokio::test(start_paused = true)]
async fn a_batch_beyond_a_limit_fails_the_stream() {
    let long_key = v1::ItemReport {
        key: "k".repeat(256),
        ..Default::default()
    };
    let cases = [
        (vec![vec![report(1, &[0; 257])]], "has 257 bytes; at most 256"),
        (vec![vec![long_key]], "has 256 bytes; at most 255"),
        (vec![vec![report(1, b""); 1_025]], "more than 1024 entries"),
        (vec![Vec::new(); 2], "must wait for `item_reports_wanted`"),
    ];
    for (batches, want) in cases {
        let (_coordinator, mut worker, _) = start(true).await;
        batches.into_iter().for_each(|batch| worker.send(batch));
        let error = worker.read().await.unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.message().contains(want), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_last_report_needs_the_owners_session_and_token_and_has_the_limit_of_any_report() {
    let (coordinator, mut owner, token) = start(true).await;
    let mut other = Worker::join(&coordinator, named("other"), true).await;
    let mut watch = coordinator.leader().watch_reports("pool", "a");
    let stop = |worker: &Worker, token, bytes| {
        let stopped = v1::RunReport {
            state: v1::run_report::State::Stopped.into(),
            key: "a".into(),
            token,
            item_report: Some(vec![0; bytes]),
            ..Default::default()
        };
        worker.requests.send(RequestKind::Report(stopped)).unwrap();
    };
    stop(&other, token, 1);
    stop(&owner, token + 1, 1);
    other.read().await.unwrap();
    stop(&owner, token, 257);
    assert_eq!(owner.read().await.unwrap_err().code(), Code::InvalidArgument);
    assert!(watch.next().await.unwrap()["a"].is_none());
}

#[tokio::test(start_paused = true)]
async fn only_the_owners_newest_stream_can_report_and_only_with_its_token() {
    let (coordinator, mut old, token) = start(true).await;
    old.send(vec![report(token + 1, b"wrong token")]);
    old.read().await.unwrap();
    let mut other = Worker::join(&coordinator, named("other"), true).await;
    other.read().await.unwrap();
    other.send(vec![report(token, b"wrong session")]);
    other.read().await.unwrap();
    assert_eq!(kept(&coordinator), None);

    let mut new = Worker::join(&coordinator, old.open.clone(), true).await;
    new.read().await.unwrap();
    new.send(vec![report(token, b"new")]);
    new.read().await.unwrap();
    old.send(vec![report(token, b"delayed")]);
    old.read().await.unwrap();
    drop(old);
    sleep(QUIET).await;
    assert_eq!(kept(&coordinator).unwrap(), b"new");
    drop(new);
    sleep(QUIET).await;
    assert_eq!(kept(&coordinator), None);
}

#[tokio::test(start_paused = true)]
async fn a_resumed_stream_gets_the_values_that_were_set_or_cleared_meanwhile() {
    let (coordinator, mut worker, token) = start(true).await;
    for value in [&b"set"[..], b""] {
        let open = worker.open.clone();
        drop(worker);
        set_value(&coordinator, value).await;
        worker = Worker::join(&coordinator, open, true).await;
        let want = v1::RunOrder {
            action: Action::SetValue.into(),
            key: "a".into(),
            token,
            value: value.into(),
            ..Default::default()
        };
        let (mut orders, _) = worker.read().await.unwrap();
        orders.dedup();
        assert_eq!(orders, [want]);
    }
}

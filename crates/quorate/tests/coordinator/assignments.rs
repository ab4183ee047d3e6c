//! Tests how channels are assigned to workers, confirmed and handed over. In an update, `anew` marks a full
//! list and `gone` has the removed assignments. A worker reports `Held` once it serves an assignment.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as RequestKind;
use quorate_api::v1::attach_response::Kind as ResponseKind;
use quorate_api::v1::session_closed::Why;
use quorate_api::v1::work_report::Said as ReportedState;
use quorate_client::{Client, Worker, WorkerBuilder, WorkerState};
use quorate_coordinator::{WorkKind, WorkerKind};

use crate::cluster::{Cluster, WAIT, collection, malformed_field};
use crate::sessions::{SessionStream, new_session, resume};

/// The channels that workers hold, each with its worker's name, and the number of assignments so far.
#[derive(Clone, Default)]
struct HeldChannels(Arc<Mutex<BTreeSet<(String, String)>>>, Arc<Mutex<u64>>);

impl HeldChannels {
    fn all(&self) -> BTreeSet<(String, String)> {
        self.0.lock().unwrap().clone()
    }

    fn count(&self, worker: &str) -> usize {
        self.all().iter().filter(|(_, name)| name == worker).count()
    }

    fn assignment_count(&self) -> u64 {
        *self.1.lock().unwrap()
    }

    fn clear(&self, worker: &str) {
        self.0.lock().unwrap().retain(|(_, name)| name != worker);
    }
}

fn data_node(client: &Client, name: &'static str, held: &HeldChannels) -> WorkerBuilder {
    let (for_assign, for_revoke, for_fenced) = (held.clone(), held.clone(), held.clone());
    Worker::builder(client, v1::WorkerKind::DataNode, name, format!("{name}:21124"))
        .on_assign(move |work, _| {
            let held = for_assign.clone();
            async move {
                let channel = work.channel.ok_or("no channel")?.virtual_channel;
                let mut all = held.0.lock().unwrap();
                assert!(
                    all.iter().all(|(other, _)| *other != channel),
                    "{channel} is held by another worker"
                );
                all.insert((channel, name.to_owned()));
                *held.1.lock().unwrap() += 1;
                Ok(())
            }
        })
        .on_revoke(move |work| {
            let held = for_revoke.clone();
            async move {
                let channel = work.channel.unwrap().virtual_channel;
                held.0.lock().unwrap().remove(&(channel, name.to_owned()));
            }
        })
        .on_fenced(move || {
            let held = for_fenced.clone();
            async move { held.clear(name) }
        })
}

async fn create_collections(client: &Client, count: usize) {
    for number in 0..count {
        let request = v1::CreateCollectionRequest {
            shards: 2,
            ..collection(&format!("c{number}"))
        };
        client.root().create_collection(request).await.unwrap();
    }
}

async fn wait_until_holds(held: &HeldChannels, worker: &str, channels: usize) {
    WAIT.until(&format!("{worker} has {channels} channels"), async || {
        held.count(worker) == channels
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_data_nodes_share_the_channels_and_take_over_from_one_another() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let held = HeldChannels::default();
    let d1 = data_node(&client, "d1", &held).start().await.unwrap();
    let d2 = data_node(&client, "d2", &held).start().await.unwrap();
    create_collections(&client, 4).await;
    wait_until_holds(&held, "d1", 4).await;
    wait_until_holds(&held, "d2", 4).await;

    // A leader change moves and reloads nothing, and the new leader assigns the new channels.
    cluster.transfer_leadership().await;
    create_collections(&client, 5).await;
    wait_until_holds(&held, "d1", 5).await;
    wait_until_holds(&held, "d2", 5).await;
    assert_eq!(held.assignment_count(), 10);
    assert_eq!(*d1.state().borrow(), WorkerState::Ready);

    // Simulate a crash: the worker's handlers stop without releasing anything.
    held.clear("d1");
    drop(d1);
    wait_until_holds(&held, "d2", 10).await;

    // Draining d2 moves all its channels to d1. `on_assign` checks that no channel has two workers.
    let d1 = data_node(&client, "d1", &held).start().await.unwrap();
    let mut states = d2.state();
    let drained = tokio::spawn(d2.drain(Duration::from_secs(60)));
    states
        .wait_for(|state| *state == WorkerState::Draining)
        .await
        .unwrap();
    assert_eq!(drained.await.unwrap().unwrap(), 0);
    assert_eq!(held.count("d2"), 0);
    // The last moves may still be in flight.
    WAIT.until("d1 holds 10 channels", async || d1.held().len() == 10)
        .await;
    assert_eq!(held.count("d1"), 10);
    d1.close().await.unwrap();
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_assignment_is_reported_with_its_reason_and_retried() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let tries = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&tries);
    let worker =
        Worker::builder(&client, v1::WorkerKind::DataNode, "d1", "d1:21124").on_assign(move |_, _| {
            let counted = Arc::clone(&counted);
            async move {
                let mut tries = counted.lock().unwrap();
                *tries += 1;
                if *tries < 3 {
                    Err("out of memory".into())
                } else {
                    Ok(())
                }
            }
        });
    let worker = worker.start().await.unwrap();
    client.root().create_collection(collection("c")).await.unwrap();
    let replica = cluster.replica(0);
    let failure = || async {
        let image = replica.read_stale().unwrap().image;
        let (_, work) = image.unassigned_work(WorkKind::DataChannel).next()?;
        image
            .work_state(work)
            .map(|state| state.failure)
            .filter(|failure| !failure.is_empty())
    };
    assert_eq!(
        WAIT.until("a failure is recorded", failure).await,
        "out of memory"
    );
    WAIT.until("the channel is held", async || worker.held().len() == 1)
        .await;
    assert_eq!(*tries.lock().unwrap(), 3);
    assert!(worker.lost(worker.held()[0].work.as_ref().unwrap(), "the disk is gone"));
    WAIT.until("the channel is held again", async || {
        *tries.lock().unwrap() == 4 && worker.held().len() == 1
    })
    .await;
    client.close().await;
    cluster.stop().await;
}

fn session_with_assignments(name: &str, kind: v1::WorkerKind) -> v1::OpenSession {
    let mut open = new_session(name);
    open.worker.as_mut().unwrap().kind = kind.into();
    open.takes_work = Some(v1::TakeWork { revision: 0 });
    open
}

fn data_node_session() -> v1::OpenSession {
    session_with_assignments("d1", v1::WorkerKind::DataNode)
}

impl SessionStream {
    async fn next_update(&mut self) -> v1::Assignments {
        match self.next().await.unwrap() {
            Some(ResponseKind::Assignments(update)) => update,
            other => panic!("not an update of assignments: {other:?}"),
        }
    }

    async fn next_nonempty_update(&mut self) -> v1::Assignments {
        loop {
            let update = self.next_update().await;
            if !update.assignments.is_empty() {
                return update;
            }
        }
    }

    async fn report(&mut self, number: u64, work: &v1::Work, state: ReportedState) {
        let (work, state) = (Some(*work), Some(state));
        let reports = vec![v1::WorkReport { work, said: state }];
        self.send(RequestKind::Report(v1::ReportWork { number, reports }))
            .await;
    }

    /// Awaits the response to report `number`, and returns the indexes of the items rejected as stale.
    async fn stale_items(&mut self, number: u64) -> Vec<u32> {
        match self.next().await.unwrap() {
            Some(ResponseKind::Reported(reported)) => {
                assert_eq!(reported.number, number);
                reported.stale
            }
            other => panic!("not the response to a report: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_gets_the_full_list_once_and_then_only_changes() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let mut stream = SessionStream::open(&cluster, 0, data_node_session()).await;
    let opened = stream.expect_opened().await;
    let first = stream.next_update().await;
    assert!(
        first.anew && first.revision > 0 && first.assignments.is_empty(),
        "{first:?}"
    );
    client.root().create_collection(collection("c0")).await.unwrap();

    let update = stream.next_nonempty_update().await;
    assert_eq!(
        (update.anew, update.assignments.len(), update.gone.len()),
        (false, 1, 0)
    );
    let assignment = update.assignments[0].clone();
    let (work, channel) = (assignment.work.unwrap(), assignment.channel.unwrap());
    assert_eq!(channel.collection, "c0");
    assert!(channel.virtual_channel.starts_with(&channel.physical_channel));

    // The worker's own report causes no update, so the next message is the response to the keepalive.
    stream.report(1, &work, ReportedState::Held(0)).await;
    assert_eq!(stream.stale_items(1).await, [0; 0]);
    stream.keep_alive().await;

    // A worker that resumes at the latest revision gets an empty update.
    let mut resumed = resume(&opened);
    resumed.takes_work = Some(v1::TakeWork {
        revision: update.revision,
    });
    let mut stream = SessionStream::open(&cluster, 0, resumed).await;
    assert!(stream.expect_opened().await.resumed);
    let empty_update = stream.next_update().await;
    assert_eq!((empty_update.anew, empty_update.assignments.len()), (false, 0));
    assert!(empty_update.revision >= update.revision);

    let drop = v1::DropCollectionRequest {
        name: "c0".to_owned(),
        ..Default::default()
    };
    client.root().drop_collection(drop).await.unwrap();
    let update = stream.next_update().await;
    assert!(update.assignments[0].release && update.assignments[0].channel.is_none());
    stream
        .report(2, &work, ReportedState::Released(v1::WorkReleased {}))
        .await;
    assert_eq!(stream.stale_items(2).await, [0; 0]);
    assert_eq!(stream.next_update().await.gone, [work]);
    stream.report(3, &work, ReportedState::Held(0)).await;
    assert_eq!(stream.stale_items(3).await, [0], "the report at index 0 is stale");

    stream
        .send(RequestKind::Drain(v1::DrainWorker { draining: true }))
        .await;
    assert!(stream.next_update().await.draining);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_of_a_replaced_worker_are_rejected() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    client.root().create_collection(collection("c0")).await.unwrap();
    let mut old = SessionStream::open(&cluster, 0, data_node_session()).await;
    old.expect_opened().await;
    let work = old.next_nonempty_update().await.assignments[0].work.unwrap();

    let mut new = SessionStream::open(&cluster, 0, data_node_session()).await;
    new.expect_opened().await;
    // To the cluster it is the same worker: its assignment stays, and must be confirmed again.
    assert_eq!(new.next_update().await.assignments[0].work, Some(work));
    // The old stream may end before the report arrives.
    let (work, state) = (Some(work), Some(ReportedState::Held(0)));
    let report = v1::ReportWork {
        number: 1,
        reports: vec![v1::WorkReport { work, said: state }],
    };
    let request = v1::AttachRequest {
        kind: Some(RequestKind::Report(report)),
    };
    let _ = old.requests.send(request).await;
    assert_eq!(old.expect_closed().await.why(), Why::Fenced);
    let image = cluster.replica(0).read_stale().unwrap().image;
    let worker = image.workers().next().unwrap();
    let session = image.session(worker.session.unwrap()).unwrap();
    assert_eq!(session.worker.kind, WorkerKind::DataNode);
    assert!(
        image
            .assignments(worker.id)
            .all(|assignment| !assignment.is_held(session.epoch))
    );
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_gets_no_assignments_and_a_session_without_takes_work_cannot_report() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let mut proxy =
        SessionStream::open(&cluster, 0, session_with_assignments("p1", v1::WorkerKind::Proxy)).await;
    proxy.expect_opened().await;
    assert!(proxy.next_update().await.anew);
    proxy
        .send(RequestKind::Drain(v1::DrainWorker { draining: true }))
        .await;
    assert!(
        proxy.next_update().await.draining,
        "a proxy has no assignments to move"
    );

    let cases = [
        (RequestKind::Report(v1::ReportWork::default()), "report"),
        (RequestKind::Drain(v1::DrainWorker::default()), "drain"),
    ];
    for (request, field) in cases {
        let mut stream = SessionStream::open(&cluster, 0, new_session("q1")).await;
        stream.expect_opened().await;
        stream.send(request).await;
        assert_eq!(malformed_field(&stream.next().await.expect_err(field)), field);
    }
    let mut stream = SessionStream::open(&cluster, 0, data_node_session()).await;
    stream.expect_opened().await;
    stream.next_update().await;
    stream
        .report(1, &v1::Work::default(), ReportedState::Held(0))
        .await;
    let status = stream.next().await.unwrap_err();
    assert_eq!(malformed_field(&status), "report.reports[0].work.kind");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_is_listed_as_suspect_until_it_reconnects_to_the_new_leader() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let suspect = async || {
        let workers = client.workers();
        let listed = workers.list_workers(v1::ListWorkersRequest::default()).await;
        let listed = listed.unwrap().workers;
        let info = &listed[0];
        let worker = Some(v1::WhichWorker {
            worker_id: info.worker_id,
            ..Default::default()
        });
        let described = workers.describe_worker(v1::DescribeWorkerRequest { worker, page: None });
        let described = described.await.unwrap().worker.unwrap();
        assert_eq!(described.suspect, info.suspect);
        info.suspect
    };
    let leader = cluster.leader().await;
    let mut old = SessionStream::open(&cluster, leader, data_node_session()).await;
    let opened = old.expect_opened().await;
    assert!(!suspect().await);
    let leader = cluster.transfer_leadership().await;
    assert!(suspect().await);
    let mut resumed = SessionStream::open(&cluster, leader, resume(&opened)).await;
    resumed.expect_opened().await;
    assert!(!suspect().await);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_node_without_a_cluster_releases_its_channels_unless_it_allows_an_overlap() {
    const TTL: Duration = Duration::from_secs(4);
    let mut cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let (client, held) = (cluster.client(), HeldChannels::default());
    let _d1 = data_node(&client, "d1", &held).ttl(TTL).start().await.unwrap();
    let d2 = data_node(&client, "d2", &held).ttl(TTL).allow_overlap();
    let _d2 = d2.start().await.unwrap();
    create_collections(&client, 1).await;
    wait_until_holds(&held, "d1", 1).await;
    wait_until_holds(&held, "d2", 1).await;

    cluster.stop_replica(0).await;
    wait_until_holds(&held, "d1", 0).await;
    // The renewals of the two are at most a sixth of the TTL apart.
    tokio::time::sleep(TTL / 4).await;
    assert_eq!(held.count("d2"), 1);
    client.close().await;
}

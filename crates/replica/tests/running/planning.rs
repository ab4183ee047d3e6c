//! Tests that channels are assigned to data nodes initially, after a node dies, and across a leader crash.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_coordinator::{
    CloseSession, CoordinatorReply, CreateCollection, DataType, Field, OpenSession, Schema, Session,
    WorkCommand, WorkItemId, WorkKind, WorkReport, WorkStatus, Worker, WorkerKind,
};
use quorate_machine::{Command, Reply, StateImage};
use quorate_types::limits::SESSION_TTL_MS_MAX;
use quorate_wait::Wait;
use tokio::time::Instant;

use crate::harness::{TIMEOUT, TestCluster, in_30s};

const KIND: WorkKind = WorkKind::DataChannel;

/// Creates a collection with two shards, and so two channels.
pub(crate) async fn create_collection(cluster: &TestCluster, name: &str) {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("vector", DataType::FloatVector);
    vector.dimension = 8;
    let schema = Schema {
        fields: vec![id, vector],
        dynamic_fields: false,
    };
    let mut create = CreateCollection::new(name, schema);
    create.shards = 2;
    let leader = cluster.leader().await;
    let created = cluster.propose(leader, Command::from(create)).await;
    assert!(
        matches!(
            created,
            Ok(Reply::Coordinator(CoordinatorReply::CollectionCreated { .. }))
        ),
        "{created:?}"
    );
}

async fn start_worker(cluster: &TestCluster, name: &str) {
    let worker = Worker {
        kind: WorkerKind::DataNode,
        name: name.to_owned(),
        address: "127.0.0.1:1".to_owned(),
        zone: String::new(),
        resource_group: String::new(),
        capacity: BTreeMap::new(),
    };
    let ttl_ms = SESSION_TTL_MS_MAX;
    let leader = cluster.leader().await;
    let opened = cluster
        .propose(leader, Command::from(OpenSession { worker, ttl_ms }))
        .await;
    assert!(
        matches!(
            opened,
            Ok(Reply::Coordinator(CoordinatorReply::SessionOpened { .. }))
        ),
        "{opened:?}"
    );
}

fn session(image: &StateImage, name: &str) -> Option<Session> {
    image.session_of(WorkerKind::DataNode, name)
}

/// Acts as the worker: confirms that it has taken on each assignment, or released it if asked to.
async fn acknowledge(cluster: &TestCluster, name: &str) {
    let leader = cluster.leader().await;
    let image = cluster.replica(leader).read(in_30s()).await.unwrap();
    let Some(session) = session(&image, name) else {
        return;
    };
    let Some(worker_id) = session.work_as else {
        return;
    };
    let status = |release, generation| match release {
        true => WorkStatus::Released,
        false => WorkStatus::Held { generation },
    };
    let reports = image.assignments(worker_id).map(|assignment| WorkReport {
        work: assignment.work,
        status: status(assignment.release, assignment.generation),
    });
    let report = WorkCommand::Report {
        session: session.id,
        epoch: session.epoch,
        reports: reports.collect(),
    };
    cluster.propose(leader, Command::from(report)).await.unwrap();
}

/// Waits until each worker has the wanted number of channels, and acknowledges their assignments meanwhile.
async fn wait_for_channels(cluster: &TestCluster, want: &[(&str, u64)]) {
    let is_reached = async || {
        for (name, _) in want {
            acknowledge(cluster, name).await;
        }
        let leader = cluster.leader().await;
        let image = cluster.replica(leader).read(in_30s()).await.unwrap();
        let count = |name: &str| Some(image.worker(session(&image, name)?.work_as?)?.load(KIND).count);
        want.iter().all(|(name, channels)| count(name) == Some(*channels))
    };
    let wait = Wait::new(TIMEOUT, Duration::from_millis(5));
    wait.until(&format!("the channel counts {want:?}"), is_reached)
        .await;
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn channels_are_reassigned_after_a_worker_dies_and_under_a_new_leader() {
    let mut cluster = TestCluster::started(3).await;
    start_worker(&cluster, "d1").await;
    for name in ["a", "b", "c"] {
        create_collection(&cluster, name).await;
    }
    wait_for_channels(&cluster, &[("d1", 6)]).await;
    start_worker(&cluster, "d2").await;
    wait_for_channels(&cluster, &[("d1", 3), ("d2", 3)]).await;

    let leader = cluster.leader().await;
    let image = cluster.replica(leader).read(in_30s()).await.unwrap();
    let dying = session(&image, "d1").unwrap();
    cluster.crash(leader);
    let leader = cluster.leader().await;
    let begun = Instant::now();
    let close = CloseSession {
        session: dying.id,
        epoch: dying.epoch,
    };
    cluster.propose(leader, Command::from(close)).await.unwrap();
    wait_for_channels(&cluster, &[("d2", 6)]).await;
    println!(
        "all channels of a dead worker were reassigned after {:?}",
        begun.elapsed()
    );

    create_collection(&cluster, "d").await;
    wait_for_channels(&cluster, &[("d2", 8)]).await;
    let image = cluster.replica(leader).read(in_30s()).await.unwrap();
    image.audit().unwrap();
    assert_eq!(image.unassigned_work(KIND).count(), 0);
    assert_eq!(image.jobs().count(), 0);
    let collection = image.describe_collection("", "d").unwrap().id;
    let channel = image
        .work_state(WorkItemId::DataChannel { collection, shard: 1 })
        .unwrap();
    let metrics = cluster.replica(leader).metrics_text();
    assert!(channel.holder.is_some() && metrics.contains("quorate_free_works{kind=\"data_channel\"} 0"));
}

//! Tests segment maps (`view` in the API): where a shard's segments are, as sent to the shard's leader.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as RequestKind;
use quorate_api::v1::attach_response::Kind as ResponseKind;
use quorate_api::v1::shard_segment::Place;
use quorate_api::v1::work_report::Said as ReportedState;
use quorate_client::{Client, Fence, Worker};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::cluster::{Cluster, collection};
use crate::sessions::{SessionStream, new_session};

/// A query node that the test drives step by step.
struct QueryNode {
    stream: SessionStream,
    /// The location of each segment, with the name of the node that has it.
    segment_map: BTreeMap<u64, (Place, String)>,
    nodes: BTreeMap<u64, String>,
    /// Assignments that this node has not yet reported as loaded (`Held`).
    unconfirmed: Vec<v1::Assignment>,
    told_to_unload: Vec<v1::Work>,
    /// The number of the latest segment map, which this node must confirm.
    map_number: u64,
    reports: u64,
}

impl QueryNode {
    async fn open(cluster: &Cluster, name: &str) -> Self {
        let mut open = new_session(name);
        open.worker.as_mut().unwrap().kind = v1::WorkerKind::QueryNode.into();
        open.takes_work = Some(v1::TakeWork { revision: 0 });
        let mut stream = SessionStream::open(cluster, 0, open).await;
        stream.expect_opened().await;
        Self {
            stream,
            segment_map: BTreeMap::new(),
            nodes: BTreeMap::new(),
            unconfirmed: Vec::new(),
            told_to_unload: Vec::new(),
            map_number: 0,
            reports: 0,
        }
    }

    /// Receives the next message. Returns whether it was the response to a keepalive.
    async fn receive(&mut self) -> bool {
        let update = match self.stream.next().await.unwrap() {
            Some(ResponseKind::Assignments(update)) => update,
            Some(ResponseKind::KeptAlive(_)) => return true,
            Some(ResponseKind::Reported(_)) => return false,
            other => panic!("{other:?}"),
        };
        for assignment in update.assignments {
            if assignment.release {
                self.told_to_unload.extend(assignment.work);
            } else {
                self.unconfirmed.push(assignment);
            }
        }
        for shard in update.shards {
            if shard.anew {
                // This is a full segment map, which replaces the previous one.
                self.segment_map.clear();
            }
            let names = shard.nodes.into_iter().map(|node| (node.worker_id, node.name));
            self.nodes.extend(names);
            for id in shard.gone_segment_ids {
                self.segment_map.remove(&id);
            }
            for segment in shard.segments {
                let node = self.nodes.get(&segment.worker_id).cloned().unwrap_or_default();
                self.segment_map
                    .insert(segment.segment_id, (segment.place(), node));
            }
        }
        self.map_number = self.map_number.max(update.view);
        false
    }

    async fn wait_for_location(&mut self, segment: u64, place: Place, node: &str) {
        while self.segment_map.get(&segment) != Some(&(place, node.to_owned())) {
            self.receive().await;
        }
    }

    /// Waits for an assignment of this kind, and reports it as held.
    async fn confirm_held(&mut self, kind: v1::WorkKind) {
        let is_of_kind = |assignment: &v1::Assignment| assignment.work.unwrap().kind() == kind;
        while !self.unconfirmed.iter().any(is_of_kind) {
            self.receive().await;
        }
        let reports = self
            .unconfirmed
            .extract_if(.., |assignment| is_of_kind(assignment))
            .map(|assignment| v1::WorkReport {
                work: assignment.work,
                // `said` is the state that the worker reports.
                said: Some(ReportedState::Held(assignment.generation)),
            });
        self.reports += 1;
        let (number, reports) = (self.reports, reports.collect());
        self.stream
            .send(RequestKind::Report(v1::ReportWork { number, reports }))
            .await;
    }

    async fn confirm_segment_map(&mut self) {
        let view = self.map_number;
        self.stream.send(RequestKind::Seen(v1::ViewSeen { view })).await;
    }
}

/// Writes and flushes a segment of shard 0, and returns its id. `fence` is the data node's session and epoch.
async fn flushed_segment(client: &Client, collection_id: u64, fence: Fence, leader: &mut QueryNode) -> u64 {
    let partitions = v1::ListPartitionsRequest {
        collection: "c".to_owned(),
        ..Default::default()
    };
    let partitions = client.root().list_partitions(partitions).await.unwrap();
    let wanted = v1::WantedRows {
        collection_id,
        partition_id: partitions.partitions[0].id,
        shard: 0,
        rows: 10,
    };
    let request = v1::AssignSegmentRequest {
        wanted: vec![wanted],
        ..Default::default()
    };
    let assigned = client.data().assign_segment(request).await.unwrap().assigned;
    let segment_id = assigned[0].segment_id;
    leader.wait_for_location(segment_id, Place::Growing, "").await;
    let flush = v1::FlushRequest {
        collection_id,
        ..Default::default()
    };
    client.data().flush(flush).await.unwrap();
    let binlog = v1::Binlog {
        id: 1,
        kind: v1::BinlogKind::Insert.into(),
        rows: 10,
        files: Vec::new(),
    };
    let saved = v1::SavedSegment {
        segment_id,
        checkpoint: 1,
        state: v1::SegmentState::Flushed.into(),
        binlogs: vec![binlog],
    };
    let request = v1::SaveBinlogPathsRequest {
        session_id: fence.session_id,
        epoch: fence.epoch.0,
        collection_id,
        shard: 0,
        segments: vec![saved],
        request: None,
    };
    // The request is rejected while allocated rows may still arrive.
    while client.data().save_binlog_paths(request.clone()).await.is_err() {
        sleep(Duration::from_millis(20)).await;
    }
    segment_id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_keeps_a_segment_until_the_shard_leader_confirms_its_new_location() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let created = client.root().create_collection(collection("c")).await.unwrap();
    let collection_id = created.collection_id;
    let (fence_sender, mut fences) = mpsc::unbounded_channel();
    let data =
        Worker::builder(&client, v1::WorkerKind::DataNode, "d1", "d1:21124").on_assign(move |_, fence| {
            let sent = fence_sender.send(fence);
            async move { Ok(sent?) }
        });
    let _data = data.start().await.unwrap();
    let fence = fences.recv().await.unwrap();
    let load = v1::LoadCollectionRequest {
        collection: "c".to_owned(),
        ..Default::default()
    };
    client.query().load_collection(load).await.unwrap();

    let mut q1 = QueryNode::open(&cluster, "q1").await;
    q1.confirm_held(v1::WorkKind::QueryChannel).await;
    let segment = flushed_segment(&client, collection_id, fence, &mut q1).await;
    // `Place::Leader`: the segment is flushed, but the shard leader serves it until a node has loaded it.
    q1.wait_for_location(segment, Place::Leader, "").await;
    q1.confirm_held(v1::WorkKind::QuerySegment).await;
    q1.wait_for_location(segment, Place::Node, "q1").await;
    q1.confirm_segment_map().await;

    let mut q2 = QueryNode::open(&cluster, "q2").await;
    let to = v1::WhichWorker {
        name: "q2".to_owned(),
        kind: v1::WorkerKind::QueryNode.into(),
        ..Default::default()
    };
    let work = v1::WhichWork {
        collection: "c".to_owned(),
        segment_id: segment,
        ..Default::default()
    };
    let request = v1::MoveWorkRequest {
        work: Some(work),
        to: Some(to),
    };
    let moved = client.workers().move_work(request).await.unwrap();
    assert!(moved.moved, "{moved:?}");
    q2.confirm_held(v1::WorkKind::QuerySegment).await;
    q1.wait_for_location(segment, Place::Node, "q2").await;
    q1.stream.send(RequestKind::KeepAlive(v1::KeepAlive {})).await;
    while !q1.receive().await {}
    assert!(
        q1.told_to_unload.is_empty(),
        "q1 must keep the segment until the new segment map is confirmed"
    );
    q1.confirm_segment_map().await;
    while q1.told_to_unload.is_empty() {
        q1.receive().await;
    }
    assert_eq!(q1.told_to_unload[0].segment_id, segment);
    client.close().await;
    cluster.stop().await;
}

//! Tests of the planner's explanations of query segments and index tasks.

use quorate_coordinator::{
    AllocId, Binlog, BinlogKind, CollectionId, CompactedSegment, CompleteCompaction, CreatePartition,
    DEFAULT_PARTITION, DataCommand, IndexId, QueryReplicaId, ReleaseCollection, SegmentId, SegmentState,
};

use super::*;

fn collection(cluster: &TestCluster) -> CollectionId {
    let described = cluster.image().describe_collection("", "a");
    described.expect("the collection exists").id
}

/// The explanation of a segment in the first replica, or in replica 0 if its collection is not loaded.
fn segment_explanation(cluster: &TestCluster, segment: SegmentId) -> String {
    let collection = collection(cluster);
    let load = cluster.image().load(collection);
    let replica = load.map_or(QueryReplicaId(0), |load| load.replicas[0].id);
    let work = WorkItemId::QuerySegment {
        collection,
        replica,
        segment,
    };
    explanation(cluster, work)
}

fn release(cluster: &mut TestCluster, partitions: &[&str]) {
    cluster.apply(&Command::from(QueryCommand::Release(ReleaseCollection {
        collection: "a".to_owned(),
        partitions: partitions.iter().map(|name| (*name).to_owned()).collect(),
        ..ReleaseCollection::default()
    })));
}

#[test]
fn a_segment_is_explained_at_each_stage_of_its_life() {
    let (mut cluster, _, _) = cluster_with(&["d1", "q1"], 0);
    cluster.run_until_idle();
    let collection = collection(&cluster);
    let segment = cluster.growing_segment(collection);
    let growing = "Absent: The segment is growing; it is flushed when it is full or old, or by \
         `quorate segment flush`.";
    let leader =
        "Query nodes load it after the flush. Meanwhile its shard leader, query node q1, serves its rows.";
    let stays = "It stays there: no eligible worker has a load low enough to justify a move.";
    let mut check = |step: &dyn Fn(&mut TestCluster), want: &str| {
        step(&mut cluster);
        assert_eq!(segment_explanation(&cluster, segment), want);
    };
    check(
        &|_| (),
        &format!(
            "{growing} It is not served because its collection is not loaded; run `quorate load` to load \
             it."
        ),
    );
    check(
        &|cluster| cluster.load("a", 1, &[]),
        &format!(
            "{growing} Query nodes load it after the flush. Meanwhile its rows are not served, because \
             shard 0 has no leader yet."
        ),
    );
    check(
        &|cluster| {
            cluster.run_until_idle();
        },
        &format!("{growing} {leader}"),
    );
    check(
        &|cluster| {
            cluster.apply(&Command::from(CreatePartition {
                collection: "a".to_owned(),
                name: "p".to_owned(),
                ..CreatePartition::default()
            }));
            release(cluster, &[DEFAULT_PARTITION]);
        },
        &format!(
            "{growing} It is not served because its partition is not loaded; run `quorate load \
             --partition` to load it."
        ),
    );
    check(
        &|cluster| {
            cluster.load("a", 1, &[]);
            cluster.seal(collection, segment);
        },
        &format!("Absent: The segment is sealed and is waiting for data node d1 to flush it. {leader}"),
    );
    check(
        &|cluster| cluster.report_segment(collection, segment, SegmentState::Flushing, 0),
        &format!("Absent: The segment is being flushed and is waiting for data node d1 to finish. {leader}"),
    );
    check(
        &|cluster| cluster.report_segment(collection, segment, SegmentState::Flushed, 5_000),
        "Unassigned: No query node has loaded the segment. Meanwhile its shard leader, query node q1, serves \
         its rows. It is queued for placement; query node q1 would get it now.",
    );
    check(
        &|cluster| {
            cluster.plan_once();
        },
        &format!(
            "Assigned: It is assigned to query node q1, which has not confirmed it yet. Meanwhile its shard \
             leader, query node q1, serves its rows. {stays}"
        ),
    );
    check(
        &|cluster| cluster.confirm_assignments(),
        &format!("Held: Query node q1 holds it. {stays}"),
    );
    check(
        &|cluster| {
            release(cluster, &[]);
            cluster.run_until_idle();
        },
        "Absent: The segment is flushed. It is not served because its collection is not loaded; run \
         `quorate load` to load it.",
    );
    check(
        &|cluster| {
            let segments = vec![segment];
            cluster.apply(&Command::from(DataCommand::DropSegments { collection, segments }));
        },
        "Absent: The segment was dropped, so it is no longer served.",
    );
    assert_eq!(
        segment_explanation(&cluster, SegmentId(0)),
        "Absent: The segment does not exist, or no longer exists."
    );
}

#[test]
fn a_segment_flushed_before_its_collection_was_loaded_is_explained() {
    let (mut cluster, _, _) = cluster_with(&["d1"], 0);
    cluster.run_until_idle();
    let segment = cluster.flush(collection(&cluster), 5_000);
    cluster.load("a", 1, &[]);
    assert_eq!(
        segment_explanation(&cluster, segment),
        "Absent: The segment is flushed. Its collection or partition was just loaded, and the segment \
         has not been scheduled yet."
    );
    cluster.run_until_idle();
    assert_eq!(
        segment_explanation(&cluster, segment),
        "Unassigned: No query node has loaded the segment. Meanwhile searches miss its rows. It is waiting for \
         a query node, and none is available."
    );
}

#[test]
fn the_input_and_output_of_a_compaction_are_explained() {
    let (mut cluster, _, _) = cluster_with(&["d1", "q1"], 1);
    cluster.run_until_idle();
    let collection = collection(&cluster);
    let input = cluster.flush(collection, 5_000);
    cluster.run_until_idle();
    let input_segment = cluster
        .image()
        .segment(collection, input)
        .expect("the segment exists");
    cluster.apply(&Command::from(AllocId { count: 1 }));
    let output = SegmentId(cluster.image().last_id());
    let binlog = Binlog {
        id: 2,
        kind: BinlogKind::Insert,
        rows: 5_000,
        files: Vec::new(),
    };
    cluster.apply(&Command::from(DataCommand::CompleteCompaction(
        CompleteCompaction {
            collection,
            inputs: vec![(input, input_segment.version)],
            outputs: vec![CompactedSegment {
                id: output,
                binlogs: vec![binlog],
            }],
        },
    )));
    assert_eq!(
        segment_explanation(&cluster, output),
        "Unassigned: No query node has loaded the segment. Meanwhile the segments that it was compacted from \
         are served. It is queued for placement; query node q1 would get it now."
    );
    assert_eq!(
        segment_explanation(&cluster, input),
        "Held: Query node q1 holds it. The segment was compacted, and is served until all its \
         replacements are loaded. It stays there: no eligible worker has a load low enough to justify a \
         move."
    );
}

#[test]
fn an_abandoned_index_build_is_explained_with_its_error() {
    // Later levels set a build aside instead.
    let mut cluster = TestCluster::at_feature_level(quorate_state::feature::WORKER_HEALTH - 1);
    cluster.add_worker("d1", "", &[]);
    cluster.add_worker("i1", "", &[]);
    cluster.create_collection("a", 1);
    cluster.run_until_idle();
    cluster.create_index();
    let collection = collection(&cluster);
    let segment = cluster.flush(collection, 5_000);
    cluster.run_until_idle();
    let image = cluster.image();
    let assignment = image.assignments(cluster.worker_ids["i1"]).next();
    let task = assignment.expect("i1 has the index task").work;
    assert_eq!(
        explanation(&cluster, task),
        "Held: Index node i1 holds it. It stays there until the index is built."
    );
    while cluster.holder(task).is_some() {
        report_failure(&mut cluster, "i1", task);
        // The retry delay is never longer than this.
        cluster.now_ms += 60_000;
        cluster.plan_once();
    }
    assert_eq!(
        explanation(&cluster, task),
        "Absent: The build failed too often and is no longer retried; last error: \"no room\". Run \
         `quorate index alter` to retry it."
    );
    let unknown = WorkItemId::IndexTask {
        collection,
        segment,
        index: IndexId(0),
    };
    assert_eq!(
        explanation(&cluster, unknown),
        "Absent: There is no such assignment: the index does not exist, there is nothing to build, or \
         the segment is not flushed."
    );
}

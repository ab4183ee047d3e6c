//! Tests of the planner's explanations of query segments and index tasks.

use quorate_coordinator::{
    AllocId, Binlog, BinlogKind, CollectionId, CompactedSegment, CompleteCompaction, CreatePartition,
    DEFAULT_PARTITION, DataCommand, IndexId, QueryReplicaId, ReleaseCollection, SegmentId, SegmentState,
};

use super::*;

fn collection(world: &World) -> CollectionId {
    let described = world.image().describe_collection("", "a");
    described.expect("the collection exists").id
}

/// The explanation of a segment in the first replica, or in replica 0 if its collection is not loaded.
fn segment_explanation(world: &World, segment: SegmentId) -> String {
    let collection = collection(world);
    let load = world.image().load(collection);
    let replica = load.map_or(QueryReplicaId(0), |load| load.replicas[0].id);
    let work = Work::QuerySegment {
        collection,
        replica,
        segment,
    };
    explanation(world, work)
}

fn release(world: &mut World, partitions: &[&str]) {
    world.apply(&Command::from(QueryCommand::Release(ReleaseCollection {
        collection: "a".to_owned(),
        partitions: partitions.iter().map(|name| (*name).to_owned()).collect(),
        ..ReleaseCollection::default()
    })));
}

#[test]
fn a_segment_is_explained_at_each_stage_of_its_life() {
    let (mut world, _, _) = world(&["d1", "q1"], 0);
    world.run_until_idle();
    let collection = collection(&world);
    let segment = world.growing_segment(collection);
    let growing = "Absent: The segment is growing; it is flushed when it is full or old, or by \
         `quorate segment flush`.";
    let leader =
        "Query nodes load it after the flush. Meanwhile its shard leader, query node q1, serves its rows.";
    let stays = "It stays there: no eligible worker has a load low enough to justify a move.";
    let mut check = |step: &dyn Fn(&mut World), want: &str| {
        step(&mut world);
        assert_eq!(segment_explanation(&world, segment), want);
    };
    check(
        &|_| (),
        &format!(
            "{growing} It is not served because its collection is not loaded; run `quorate load` to load \
             it."
        ),
    );
    check(
        &|world| world.load("a", 1, &[]),
        &format!(
            "{growing} Query nodes load it after the flush. Meanwhile its rows are not served, because \
             shard 0 has no leader yet."
        ),
    );
    check(
        &|world| {
            world.run_until_idle();
        },
        &format!("{growing} {leader}"),
    );
    check(
        &|world| {
            world.apply(&Command::from(CreatePartition {
                collection: "a".to_owned(),
                name: "p".to_owned(),
                ..CreatePartition::default()
            }));
            release(world, &[DEFAULT_PARTITION]);
        },
        &format!(
            "{growing} It is not served because its partition is not loaded; run `quorate load \
             --partition` to load it."
        ),
    );
    check(
        &|world| {
            world.load("a", 1, &[]);
            world.seal(collection, segment);
        },
        &format!("Absent: The segment is sealed and is waiting for data node d1 to flush it. {leader}"),
    );
    check(
        &|world| world.save(collection, segment, SegmentState::Flushing, 0),
        &format!("Absent: The segment is being flushed and is waiting for data node d1 to finish. {leader}"),
    );
    check(
        &|world| world.save(collection, segment, SegmentState::Flushed, 5_000),
        "Unassigned: No query node has loaded the segment. Meanwhile its shard leader, query node q1, serves \
         its rows. It is queued for placement; query node q1 would get it now.",
    );
    check(
        &|world| {
            world.run();
        },
        &format!(
            "Assigned: It is assigned to query node q1, which has not confirmed it yet. Meanwhile its shard \
             leader, query node q1, serves its rows. {stays}"
        ),
    );
    check(
        &|world| world.confirm_assignments(),
        &format!("Held: Query node q1 holds it. {stays}"),
    );
    check(
        &|world| {
            release(world, &[]);
            world.run_until_idle();
        },
        "Absent: The segment is flushed. It is not served because its collection is not loaded; run \
         `quorate load` to load it.",
    );
    check(
        &|world| {
            let segments = vec![segment];
            world.apply(&Command::from(DataCommand::DropSegments { collection, segments }));
        },
        "Absent: The segment was dropped, so it is no longer served.",
    );
    assert_eq!(
        segment_explanation(&world, SegmentId(0)),
        "Absent: The segment does not exist, or no longer exists."
    );
}

#[test]
fn a_segment_flushed_before_its_collection_was_loaded_is_explained() {
    let (mut world, _, _) = world(&["d1"], 0);
    world.run_until_idle();
    let segment = world.flush(collection(&world), 5_000);
    world.load("a", 1, &[]);
    assert_eq!(
        segment_explanation(&world, segment),
        "Absent: The segment is flushed. Its collection or partition was just loaded, and the segment \
         has not been scheduled yet."
    );
    world.run_until_idle();
    assert_eq!(
        segment_explanation(&world, segment),
        "Unassigned: No query node has loaded the segment. Meanwhile searches miss its rows. It is waiting for \
         a query node, and none is available."
    );
}

#[test]
fn the_input_and_output_of_a_compaction_are_explained() {
    let (mut world, _, _) = world(&["d1", "q1"], 1);
    world.run_until_idle();
    let collection = collection(&world);
    let input = world.flush(collection, 5_000);
    world.run_until_idle();
    let input_segment = world
        .image()
        .segment(collection, input)
        .expect("the segment exists");
    world.apply(&Command::from(AllocId { count: 1 }));
    let output = SegmentId(world.image().last_id());
    let binlog = Binlog {
        id: 2,
        kind: BinlogKind::Insert,
        rows: 5_000,
        files: Vec::new(),
    };
    world.apply(&Command::from(DataCommand::CompleteCompaction(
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
        segment_explanation(&world, output),
        "Unassigned: No query node has loaded the segment. Meanwhile the segments that it was compacted from \
         are served. It is queued for placement; query node q1 would get it now."
    );
    assert_eq!(
        segment_explanation(&world, input),
        "Held: Query node q1 holds it. The segment was compacted, and is served until all its \
         replacements are loaded. It stays there: no eligible worker has a load low enough to justify a \
         move."
    );
}

#[test]
fn an_abandoned_index_build_is_explained_with_its_error() {
    let (mut world, _, _) = world(&["d1", "i1"], 0);
    world.run_until_idle();
    world.create_index();
    let collection = collection(&world);
    let segment = world.flush(collection, 5_000);
    world.run_until_idle();
    let image = world.image();
    let assignment = image.assignments(world.ids["i1"]).next();
    let task = assignment.expect("i1 has the index task").work;
    assert_eq!(
        explanation(&world, task),
        "Held: Index node i1 holds it. It stays there until the index is built."
    );
    while world.holder(task).is_some() {
        report_failure(&mut world, "i1", task);
        // The retry delay is never longer than this.
        world.now_ms += 60_000;
        world.run();
    }
    assert_eq!(
        explanation(&world, task),
        "Absent: The build failed too often and is no longer retried; last error: \"no room\". Run \
         `quorate index alter` to retry it."
    );
    let unknown = Work::IndexTask {
        collection,
        segment,
        index: IndexId(0),
    };
    assert_eq!(
        explanation(&world, unknown),
        "Absent: There is no such assignment: the index does not exist, there is nothing to build, or \
         the segment is not flushed."
    );
}

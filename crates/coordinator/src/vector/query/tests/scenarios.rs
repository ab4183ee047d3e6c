//! Tests of what is served while segments, partitions, groups and nodes change. In `served()`, "2: 10 (20)
//! 30x" is a replica with 2 shard leaders and segments of 10 rows (served), 20 (not loaded yet) and 30 (being
//! released). A node is given as (name, the resource group that it asks to join). `load(n)` loads the
//! collection with n replicas, and `report_all` makes query nodes confirm their assignments.

use std::collections::BTreeMap;

use quorate_types::LogTime;
use quorate_types::limits::{DROPPED_SEGMENT_TTL_MS, REPLACED_SEGMENTS_MAX};

use super::harness::{Scenario, nodes};
use super::*;
use crate::command::DropPartition;
use crate::handlers::vector::segment_event::publish;
use crate::object_id::SegmentId;
use crate::session::Session;
use crate::vector::data::command::DataCommand;
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::segment::{self, Segment};
use crate::vector::query::handoff::reload_segment;
use crate::vector::query::load::QueryReplica;
use crate::vector::query::read::ServedCount;
use crate::work::command::WorkCommand;
use crate::work::item::WorkKind;

#[test]
fn segment_flushed_during_a_load_is_served_exactly_once() {
    let mut scenario = Scenario::new(&[("q1", ""), ("q2", ""), ("q3", "")]);
    let count = quorate_types::limits::JOB_STEP_OBJECTS_MAX as u64 + 10;
    for _ in 0..count {
        scenario.put_segment("_default", 1);
    }
    scenario.run(&load(2));
    assert_eq!(
        (scenario.served(), scenario.load_percent()),
        (vec!["0:".into(), "0:".into()], 0)
    );
    // Run the first step of each background job, then a flush, then the rest.
    for job in scenario.image().jobs().collect::<Vec<_>>() {
        scenario.run(&Command::Work(WorkCommand::Step(job)));
    }
    assert_eq!(scenario.image().jobs().count(), 2);
    let late = scenario.flush("_default", 1);
    scenario.run_until_idle();
    let image = scenario.image();
    let load = image.load(scenario.books).expect("the collection is loaded");
    let progress = image.load_progress(&load);
    let (wanted, served) = (2 * (count + 1), 2 * (count + 1));
    assert_eq!(
        progress.partitions,
        BTreeMap::from([(late.partition, ServedCount { wanted, served })])
    );
    assert_eq!(
        (
            scenario.load_percent(),
            image.work_items(WorkKind::QuerySegment, scenario.books).count() as u64
        ),
        (100, wanted)
    );
}

#[test]
fn a_node_restart_interrupts_serving_but_a_flush_does_not() {
    let mut scenario = Scenario::new(&[("q1", ""), ("q2", "")]);
    scenario.flush("_default", 10);
    scenario.run(&load(2));
    scenario.run_until_idle();
    assert_eq!(
        (scenario.served(), scenario.load_percent()),
        (vec!["2: 10".into(), "2: 10".into()], 100)
    );
    scenario.flush("p", 20);
    assert_eq!(
        (scenario.served(), scenario.load_percent()),
        (vec!["2: 10 (20)".into(), "2: 10 (20)".into()], 100)
    );
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 10 20", "2: 10 20"]);
    // A restarted node must load everything again.
    scenario.run(&open_session("q1"));
    assert_eq!(
        (scenario.served(), scenario.load_percent()),
        (vec!["0: (10) (20)".into(), "2: 10 20".into()], 50)
    );
    scenario.report_all(&[]);
    assert_eq!(
        (scenario.served(), scenario.load_percent()),
        (vec!["2: 10 20".into(), "2: 10 20".into()], 100)
    );
    scenario.let_runs_last();
    // Only the shard leaders serve the new segment. After a restart, q1 serves it again once it reports.
    scenario.flush("p", 30);
    assert_eq!(scenario.load_percent(), 100);
    scenario.run(&open_session("q1"));
    assert!(scenario.load_percent() < 100);
    scenario.report_all(&[]);
    assert_eq!(
        (scenario.served(), scenario.load_percent()),
        (vec!["2: 10 20 (30)".to_owned(); 2], 100)
    );
}

#[test]
fn each_replica_serves_compaction_inputs_until_the_outputs_are_loaded() {
    let mut scenario = Scenario::new(&[("q1", ""), ("q2", "")]);
    let small = [1, 2, 4].map(|rows| scenario.flush("_default", rows));
    scenario.run(&load(2));
    scenario.run_until_idle();
    let outputs = [
        scenario.put_segment("_default", 30),
        scenario.put_segment("_default", 40),
    ];
    scenario.compact(&small[..2], &outputs);
    assert_eq!(
        (scenario.served(), scenario.load_percent()),
        (vec!["2: 1 2 4 (30) (40)".to_owned(); 2], 100)
    );
    scenario.assign_all();
    scenario.report_all(&["q1"]);
    assert_eq!(scenario.served(), ["2: 1x 2x 4 30 40", "2: 1 2 4 (30) (40)"]);
    // The next compaction takes an input that one of the replicas has not loaded yet.
    let last = scenario.put_segment("_default", 500);
    scenario.compact(
        &[small[2].clone(), outputs[0].clone()],
        std::slice::from_ref(&last),
    );
    assert_eq!(
        scenario.served(),
        ["2: 1x 2x 4 30 40 (500)", "2: 1 2 4 30x (40) (500)"]
    );
    assert_eq!(scenario.load_percent(), 100);
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 40 500", "2: 40 500"]);
    // All rows were deleted, so the compaction has no outputs.
    scenario.compact(&[last], &[]);
    assert_eq!(scenario.served(), ["2: 40 500x", "2: 40 500x"]);
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 40", "2: 40"]);
}

#[test]
fn dropping_a_compaction_output_retires_its_inputs() {
    let mut scenario = Scenario::new(&[("q1", "")]);
    let old = scenario.flush("p", 1);
    scenario.run(&load(1));
    scenario.run_until_idle();
    let new = scenario.put_segment("p", 30);
    scenario.compact(&[old], std::slice::from_ref(&new));
    assert_eq!(scenario.served(), ["2: 1 (30)"]);
    let dropped = scenario.drop_segments(&[new]);
    scenario
        .state
        .change(|txn| publish(txn, SegmentEvent::Dropped(&dropped[0])));
    assert_eq!(scenario.served(), ["2: 1x"]);
}

#[test]
fn wait_for_compaction_outputs_is_bounded() {
    let mut scenario = Scenario::new(&[("q1", "")]);
    let small: Vec<_> = (0..REPLACED_SEGMENTS_MAX + 2)
        .map(|_| scenario.flush("_default", 1))
        .collect();
    scenario.run(&load(1));
    scenario.run_until_idle();
    let (first, rest) = small.split_at(REPLACED_SEGMENTS_MAX);
    let new = scenario.put_segment("_default", 30);
    scenario.compact(first, std::slice::from_ref(&new));
    let unretired_items = |scenario: &Scenario| {
        let image = scenario.image();
        let work_items = image.work_items(WorkKind::QuerySegment, scenario.books);
        work_items.filter(|(_, work_state)| !work_state.retired).count()
    };
    assert_eq!(
        unretired_items(&scenario),
        small.len() + 1,
        "the inputs are served until the output is loaded"
    );
    // One more input exceeds `REPLACED_SEGMENTS_MAX`, so all inputs are retired without waiting.
    let newest = scenario.put_segment("_default", 40);
    scenario.compact(&[new, rest[0].clone()], std::slice::from_ref(&newest));
    assert_eq!(unretired_items(&scenario), 2);
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 1 40"]);

    // The input is purged before any node has loaded its replacement.
    let last = scenario.put_segment("_default", 50);
    scenario.compact(&rest[1..], std::slice::from_ref(&last));
    assert_eq!(scenario.served(), ["2: 1 40 (50)"]);
    let purge = Command::Data(DataCommand::PurgeSegments);
    while scenario
        .image()
        .has_segments_to_purge(LogTime(2 * DROPPED_SEGMENT_TTL_MS))
    {
        let purged = scenario.state.apply_at(2 * DROPPED_SEGMENT_TTL_MS, &purge);
        assert!(purged.is_ok());
    }
    assert_eq!(scenario.served(), ["2: 0x 40 (50)"]);
}

#[test]
fn partitions_are_loaded_and_released_separately() {
    let mut scenario = Scenario::new(&[("q1", ""), ("q2", "")]);
    for (partition, rows) in [("_default", 1), ("p", 2), ("p", 3)] {
        scenario.flush(partition, rows);
    }
    scenario.run(&load_partition("p"));
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 2 3"]);
    scenario.flush("_default", 4);
    scenario.run(&load_partition("_default"));
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 1 2 3 4"]);
    scenario.run(&create_partition("books", "later"));
    scenario.flush("later", 5);
    assert_eq!(scenario.served(), ["2: 1 2 3 4"], "'later' is not loaded");
    scenario.run(&load(0));
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 1 2 3 4 5"]);
    scenario.run(&release(&["p"]));
    scenario.run(&create_partition("books", "last"));
    scenario.flush("last", 6);
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 1 4 5 6"]);
    // The segments of a dropped partition leave service one by one.
    let last = scenario.partition("last");
    scenario.run(&Command::DropPartition(DropPartition {
        collection: "books".into(),
        name: "last".into(),
        ..DropPartition::default()
    }));
    let segments: Vec<_> = all_segments(&scenario)
        .into_iter()
        .filter(|segment| segment.partition == last)
        .collect();
    for dropped in scenario.drop_segments(&segments) {
        scenario
            .state
            .change(|txn| publish(txn, SegmentEvent::Dropped(&dropped)));
    }
    scenario.run_until_idle();
    assert_eq!(scenario.served(), ["2: 1 4 5"]);
    scenario.run(&drop_collection("books"));
    scenario.run_until_idle();
    let image = scenario.image();
    let remaining = [WorkKind::QueryChannel, WorkKind::QuerySegment]
        .map(|kind| image.work_items(kind, scenario.books).count());
    assert_eq!((remaining, image.loads().count()), ([0, 0], 0));
}

fn all_segments(scenario: &Scenario) -> Vec<Segment> {
    scenario
        .state
        .clone()
        .change(|txn| segment::of_collection(txn, scenario.books, SegmentId(0)).collect())
}

#[test]
fn replicas_and_nodes_move_between_groups() {
    let mut scenario = Scenario::new(&[("q1", "g"), ("q2", "h"), ("q3", "nowhere")]);
    let groups = |scenario: &Scenario| -> Vec<String> {
        let image = scenario.image();
        let group = |node: &Session| image.resource_group_of(node.work_as.expect("the node has a worker id"));
        nodes(&image).iter().filter_map(group).collect()
    };
    let replicas = |scenario: &Scenario| -> Vec<(u64, String)> {
        let load = scenario
            .image()
            .load(scenario.books)
            .expect("the collection is loaded");
        let to_pair = |replica: QueryReplica| (replica.id.0, replica.resource_group);
        load.replicas.into_iter().map(to_pair).collect()
    };
    let default = DEFAULT_RESOURCE_GROUP;
    assert_eq!(
        groups(&scenario),
        [default; 3],
        "a node joins its configured group only once the group exists"
    );
    for group in ["g", "h"] {
        scenario.run(&create_group(group));
    }
    assert_eq!(groups(&scenario), ["g", "h", default]);
    scenario.run(&transfer_node("q3", "h"));
    scenario.run(&transfer_node("q1", ""));
    scenario.run(&open_session_in_group("q3", "nowhere"));
    assert_eq!(
        groups(&scenario),
        [default, "h", "h"],
        "a transfer survives a restart"
    );
    scenario.run(&transfer_node("q1", "g"));
    assert_eq!(groups(&scenario), ["g", "h", "h"]);

    let in_groups = |replicas: u32, groups: &[&str]| {
        let groups: Vec<_> = groups.iter().map(|group| (*group).to_owned()).collect();
        load_with(|load| (load.replicas, load.resource_groups) = (replicas, groups.clone()))
    };
    scenario.run(&in_groups(2, &["h"]));
    let first = replicas(&scenario);
    let (a, b) = (first[0].0, first[1].0);
    assert_eq!(first, [(a, "h".to_owned()), (b, "h".to_owned())]);
    scenario.run(&in_groups(0, &["g", "h"]));
    assert_eq!(replicas(&scenario), [(a, "h".to_owned()), (b, "g".to_owned())]);
    scenario.run(&in_groups(3, &[]));
    let last = replicas(&scenario)[2].clone();
    assert_eq!(last.1, default);
    scenario.run(&in_groups(2, &[default, "h"]));
    assert_eq!(replicas(&scenario), [(a, "h".to_owned()), last]);
    scenario.run(&transfer_replicas("h", "g", 1));
    assert_eq!(replicas(&scenario)[0], (a, "g".to_owned()));
    let counts: Vec<_> = scenario
        .image()
        .resource_groups()
        .map(|group| group.replicas)
        .collect();
    assert_eq!(counts, [1, 1, 0]);

    assert!(!scenario.image().balance().paused);
    scenario.run(&pause(true));
    let paused = scenario.image().balance();
    assert!(paused.paused && paused.since > LogTime(0));
    scenario.run(&pause(true));
    assert_eq!(scenario.image().balance(), paused);
}

#[test]
fn a_segment_stays_served_while_it_is_reloaded_with_a_new_index() {
    let mut scenario = Scenario::new(&[("q1", "")]);
    let segment = scenario.flush("_default", 7);
    scenario.run(&load(1));
    scenario.run_until_idle();
    scenario
        .state
        .change(|txn| reload_segment(txn, segment.collection, segment.id));
    let image = scenario.image();
    let (_, work_state) = image
        .work_items(WorkKind::QuerySegment, scenario.books)
        .next()
        .expect("a work item");
    assert_eq!(
        (work_state.generation, scenario.load_percent()),
        (1, 100),
        "the segment is served while it is reloaded"
    );
}

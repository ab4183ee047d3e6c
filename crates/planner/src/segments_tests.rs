//! Tests of the placement of index tasks and query segments after a flush.

use quorate_coordinator::{BuiltIndex, CollectionId, WorkCommand, WorkKind, WorkReport, WorkStatus};
use quorate_machine::Command;

use crate::fixture::World;

/// Workers with their capacities: slots for index nodes, and memory for the others.
type Workers<'a> = &'a [(&'a str, u64)];

impl World {
    /// A world with a data node, a collection and these other workers.
    fn with(workers: Workers<'_>) -> (Self, CollectionId) {
        let mut world = Self::new();
        world.join("d1", "", &[]);
        let collection = world.create("a", 1);
        world.run_until_idle();
        world.join_all(workers);
        (world, collection)
    }

    fn join_all(&mut self, workers: Workers<'_>) {
        for (name, size) in workers {
            let unit = if name.starts_with('i') {
                "slots"
            } else {
                "memory_mb"
            };
            self.join(name, "", &[(unit, *size)]);
        }
    }

    fn report_all_built(&mut self, name: &str) {
        let worker = self.ids[name];
        let session = self.session(worker);
        let built = || WorkStatus::Built(BuiltIndex::default());
        let image = self.image();
        let reports = image.assignments(worker).map(|assignment| WorkReport {
            work: assignment.work,
            status: built(),
        });
        let reports = reports.collect();
        self.apply(&Command::from(WorkCommand::Report {
            session: session.id,
            epoch: session.epoch,
            reports,
        }));
    }
}

#[test]
fn index_nodes_build_as_many_at_once_as_they_have_slots() {
    // Columns: name, workers, number of segments, expected tasks per node.
    let cases: &[(&str, Workers<'_>, usize, &str)] = &[
        ("no workers", &[], 2, ""),
        ("query nodes get no index tasks", &[("q1", 9)], 2, ""),
        ("one slot builds one task at a time", &[("i1", 1)], 3, "i1:1"),
        (
            "the least utilized node is chosen",
            &[("i1", 2), ("i2", 4)],
            3,
            "i1:1 i2:2",
        ),
        ("more tasks than slots", &[("i1", 1), ("i2", 3)], 9, "i1:1 i2:3"),
    ];
    for (name, workers, segments, want) in cases {
        let (mut world, collection) = World::with(workers);
        world.create_index();
        for _ in 0..*segments {
            world.flush(collection, 5_000);
        }
        world.run_until_idle();
        assert_eq!(world.assignments_per_worker(WorkKind::IndexTask), *want, "{name}");
    }
}

#[test]
fn an_index_node_gets_the_next_task_when_it_finishes_unless_it_is_draining() {
    let (mut world, collection) = World::with(&[("i1", 2), ("i2", 2)]);
    world.create_index();
    for _ in 0..7 {
        world.flush(collection, 5_000);
    }
    let mut tasks_per_node = Vec::new();
    world.run_until_idle();
    world.drain("i2");
    world.run_until_idle();
    tasks_per_node.push(world.assignments_per_worker(WorkKind::IndexTask));
    for index_node in ["i2", "i1", "i1"] {
        world.report_all_built(index_node);
        world.run_until_idle();
        tasks_per_node.push(world.assignments_per_worker(WorkKind::IndexTask));
    }
    assert_eq!(tasks_per_node, ["i1:2 i2:2", "i1:2", "i1:2", "i1:1"]);
}

#[test]
fn segments_go_to_the_least_utilized_node_and_are_balanced_by_rows() {
    // Columns: name, initial nodes, nodes that join later, rows of each segment, expected segments per node.
    let cases: &[(&str, Workers<'_>, Workers<'_>, &[u64], &str)] = &[
        ("one node", &[("q1", 8)], &[], &[1_000; 8], "q1:8"),
        (
            "two equal nodes",
            &[("q1", 8), ("q2", 8)],
            &[],
            &[1_000; 8],
            "q1:4 q2:4",
        ),
        (
            "the larger node gets more",
            &[("q1", 8), ("q2", 24)],
            &[],
            &[1_000; 8],
            "q1:2 q2:6",
        ),
        (
            "an equal node joins later",
            &[("q1", 8)],
            &[("q2", 8)],
            &[1_000; 8],
            "q1:4 q2:4",
        ),
        (
            "a larger node joins later",
            &[("q1", 8)],
            &[("q2", 24)],
            &[1_000; 8],
            "q1:2 q2:6",
        ),
        (
            "one large segment weighs as much as four small segments",
            &[("q1", 8)],
            &[("q2", 8)],
            &[4_000, 1_000, 1_000, 1_000, 1_000],
            "q1:4 q2:1",
        ),
        (
            "a single segment does not move",
            &[("q1", 8)],
            &[("q2", 8)],
            &[1_000],
            "q1:1",
        ),
    ];
    for (name, workers, joining, segments, want) in cases {
        let (mut world, collection) = World::with(workers);
        world.load("a", 1, &[]);
        for rows in *segments {
            world.flush(collection, *rows);
        }
        world.run_until_idle();
        world.join_all(joining);
        world.run_until_idle();
        assert_eq!(
            world.assignments_per_worker(WorkKind::QuerySegment),
            *want,
            "{name}"
        );
        world.now_ms += 10_000;
        assert_eq!(world.run_until_idle(), 0, "{name}: no moves remain once balanced");
    }
}

#[test]
fn a_segment_of_large_rows_outweighs_others_with_the_same_row_count() {
    let (mut world, collection) = World::with(&[("q1", 8)]);
    world.load("a", 1, &[]);
    for row_bytes in [4_096, 32, 32, 32] {
        world.row_bytes = row_bytes;
        world.flush(collection, 1_000);
    }
    world.run_until_idle();
    world.join_all(&[("q2", 8)]);
    world.run_until_idle();
    assert_eq!(world.assignments_per_worker(WorkKind::QuerySegment), "q1:1 q2:3");
}

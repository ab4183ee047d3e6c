//! Placement of index tasks and query segments after a flush.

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
        world.settle();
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

    /// Reports all tasks of an index node as built.
    fn built(&mut self, name: &str) {
        let worker = self.ids[name];
        let session = self.session(worker);
        let built = || WorkStatus::Built(BuiltIndex::default());
        let image = self.image();
        let reports = image.assignments(worker).map(|given| WorkReport {
            work: given.work,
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
    let cases: &[(&str, Workers<'_>, usize, &str)] = &[
        ("no workers", &[], 2, ""),
        ("query nodes build none", &[("q1", 9)], 2, ""),
        ("one after the other", &[("i1", 1)], 3, "i1:1"),
        ("to the least utilized", &[("i1", 2), ("i2", 4)], 3, "i1:1 i2:2"),
        ("until all are busy", &[("i1", 1), ("i2", 3)], 9, "i1:1 i2:3"),
    ];
    for (name, workers, segments, want) in cases {
        let (mut world, collection) = World::with(workers);
        world.index();
        for _ in 0..*segments {
            world.flush(collection, 5_000);
        }
        world.settle();
        assert_eq!(world.spread(WorkKind::IndexTask), *want, "{name}");
    }
}

#[test]
fn an_index_node_gets_the_next_task_when_it_finishes_unless_it_is_draining() {
    let (mut world, collection) = World::with(&[("i1", 2), ("i2", 2)]);
    world.index();
    for _ in 0..7 {
        world.flush(collection, 5_000);
    }
    let mut spread = Vec::new();
    world.settle();
    world.drain("i2");
    world.settle();
    spread.push(world.spread(WorkKind::IndexTask));
    for done in ["i2", "i1", "i1"] {
        world.built(done);
        world.settle();
        spread.push(world.spread(WorkKind::IndexTask));
    }
    assert_eq!(spread, ["i1:2 i2:2", "i1:2", "i1:2", "i1:1"]);
}

#[test]
fn segments_go_to_the_least_utilized_node_and_are_balanced_by_rows() {
    let cases: &[(&str, Workers<'_>, Workers<'_>, &[u64], &str)] = &[
        ("by one", &[("q1", 8)], &[], &[1_000; 8], "q1:8"),
        ("by two", &[("q1", 8), ("q2", 8)], &[], &[1_000; 8], "q1:4 q2:4"),
        (
            "more by the larger",
            &[("q1", 8), ("q2", 24)],
            &[],
            &[1_000; 8],
            "q1:2 q2:6",
        ),
        (
            "one came later",
            &[("q1", 8)],
            &[("q2", 8)],
            &[1_000; 8],
            "q1:4 q2:4",
        ),
        (
            "a larger one came later",
            &[("q1", 8)],
            &[("q2", 24)],
            &[1_000; 8],
            "q1:2 q2:6",
        ),
        (
            "a large one outweighs the small ones",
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
    for (name, workers, later, segments, want) in cases {
        let (mut world, collection) = World::with(workers);
        world.load("a", 1, &[]);
        for rows in *segments {
            world.flush(collection, *rows);
        }
        world.settle();
        world.join_all(later);
        world.settle();
        assert_eq!(world.spread(WorkKind::QuerySegment), *want, "{name}");
        world.now_ms += 10_000;
        assert_eq!(world.settle(), 0, "{name}: it is even");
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
    world.settle();
    world.join_all(&[("q2", 8)]);
    world.settle();
    assert_eq!(world.spread(WorkKind::QuerySegment), "q1:1 q2:3");
}

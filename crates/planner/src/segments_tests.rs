//! Tests of the placement of index tasks and query segments after a flush.

use quorate_coordinator::{BuiltIndex, CollectionId, WorkCommand, WorkKind, WorkReport, WorkStatus};
use quorate_machine::Command;

use crate::fixture::TestCluster;

/// Workers with their capacities: slots for index nodes, and memory for the others.
type Workers<'a> = &'a [(&'a str, u64)];

impl TestCluster {
    /// Also adds a data node and a collection.
    fn with_workers(workers: Workers<'_>) -> (Self, CollectionId) {
        let mut cluster = Self::new();
        cluster.add_worker("d1", "", &[]);
        let collection = cluster.create_collection("a", 1);
        cluster.run_until_idle();
        cluster.add_workers(workers);
        (cluster, collection)
    }

    fn add_workers(&mut self, workers: Workers<'_>) {
        for (name, size) in workers {
            let unit = if name.starts_with('i') {
                "slots"
            } else {
                "memory_mb"
            };
            self.add_worker(name, "", &[(unit, *size)]);
        }
    }

    fn report_all_built(&mut self, name: &str) {
        let worker = self.worker_ids[name];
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
        let (mut cluster, collection) = TestCluster::with_workers(workers);
        cluster.create_index();
        for _ in 0..*segments {
            cluster.flush(collection, 5_000);
        }
        cluster.run_until_idle();
        let counts = cluster.assignments_per_worker(WorkKind::IndexTask);
        assert_eq!(counts, *want, "{name}");
    }
}

#[test]
fn an_index_node_gets_the_next_task_when_it_finishes_unless_it_is_draining() {
    let (mut cluster, collection) = TestCluster::with_workers(&[("i1", 2), ("i2", 2)]);
    cluster.create_index();
    for _ in 0..7 {
        cluster.flush(collection, 5_000);
    }
    let mut tasks_per_node = Vec::new();
    cluster.run_until_idle();
    cluster.drain("i2");
    cluster.run_until_idle();
    tasks_per_node.push(cluster.assignments_per_worker(WorkKind::IndexTask));
    for index_node in ["i2", "i1", "i1"] {
        cluster.report_all_built(index_node);
        cluster.run_until_idle();
        tasks_per_node.push(cluster.assignments_per_worker(WorkKind::IndexTask));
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
        let (mut cluster, collection) = TestCluster::with_workers(workers);
        cluster.load("a", 1, &[]);
        for rows in *segments {
            cluster.flush(collection, *rows);
        }
        cluster.run_until_idle();
        cluster.add_workers(joining);
        cluster.run_until_idle();
        let counts = cluster.assignments_per_worker(WorkKind::QuerySegment);
        assert_eq!(counts, *want, "{name}");
        cluster.now_ms += 10_000;
        assert_eq!(cluster.run_until_idle(), 0, "{name}: stays balanced");
    }
}

#[test]
fn a_segment_of_large_rows_outweighs_others_with_the_same_row_count() {
    let (mut cluster, collection) = TestCluster::with_workers(&[("q1", 8)]);
    cluster.load("a", 1, &[]);
    for row_bytes in [4_096, 32, 32, 32] {
        cluster.row_bytes = row_bytes;
        cluster.flush(collection, 1_000);
    }
    cluster.run_until_idle();
    cluster.add_workers(&[("q2", 8)]);
    cluster.run_until_idle();
    let counts = cluster.assignments_per_worker(WorkKind::QuerySegment);
    assert_eq!(counts, "q1:3 q2:1");
}

//! Tests of index build tasks. `progress()` formats "STATE indexed_rows/total_rows last_failure", and
//! `report_status` returns false for a stale report. A worker reports `Held` when it starts a task.

use quorate_state::PageRequest;
use quorate_types::limits::{INDEX_FAILURES_MAX, INDEX_FILES_MAX, JOB_STEP_OBJECTS_MAX};

use super::*;
use crate::command::DropCollection;
use crate::vector::index::build::{IndexOutcome, IndexResult};
use crate::vector::index::progress::{IndexState, SegmentIndex};

#[test]
fn result_is_recorded_once_and_ends_its_task() {
    let (mut scenario, index) = Scenario::with_index();
    assert_eq!(scenario.progress(), "Finished 0/0");
    let small = scenario.flush(1_023);
    let segment = scenario.flush(5_000);
    assert_eq!(scenario.tasks(), 1, "a small segment needs no task");
    assert_eq!(scenario.progress(), "InProgress 1023/6023");
    let task = scenario.task(segment, index);
    assert!(
        !scenario.report_status(task, WorkStatus::Built(built_index(1))),
        "the task is not assigned yet"
    );
    scenario.assign_task(task);
    assert!(scenario.report_status(task, WorkStatus::Held { generation: 0 }));
    assert!(scenario.report_status(task, WorkStatus::Built(built_index(2))));
    assert!(
        !scenario.report_status(task, WorkStatus::Built(built_index(3))),
        "a second result is stale"
    );
    assert_eq!(
        (scenario.tasks(), scenario.progress().as_str()),
        (0, "Finished 6023/6023")
    );
    let image = scenario.state.image();
    let results = image.index_results(scenario.collection, segment);
    let want = IndexResult {
        index,
        version: 1,
        outcome: IndexOutcome::Built(built_index(2)),
    };
    assert_eq!(results, [want]);
    assert!(image.index_results(scenario.collection, small).is_empty());
    let load = image
        .worker(WorkerId(scenario.session.0))
        .expect("a worker")
        .loads;
    assert!(load.is_empty());
}

#[test]
fn failing_build_is_abandoned_until_the_index_is_altered() {
    let (mut scenario, index) = Scenario::with_index();
    let segment = scenario.flush(5_000);
    let task = scenario.task(segment, index);
    for failure in 1..=INDEX_FAILURES_MAX {
        assert_eq!(scenario.tasks(), 1, "failure {failure}");
        scenario.assign_task(task);
        // Starting the task does not reset the failure count.
        assert!(scenario.report_status(task, WorkStatus::Held { generation: 0 }));
        let status = match failure {
            1 => WorkStatus::Built(built_index(INDEX_FILES_MAX + 1)),
            _ => WorkStatus::Failed {
                why: "no room".into(),
            },
        };
        assert!(scenario.report_status(task, status));
        if failure == 1 {
            let why = "the worker named too many files, or names that are too long";
            assert_eq!(scenario.progress(), format!("InProgress 0/5000 {why}"));
        }
    }
    assert_eq!(
        (scenario.tasks(), scenario.progress().as_str()),
        (0, "Failed 0/5000 no room")
    );
    assert!(scenario.state.apply(&alter_index("vector", &[])).is_ok());
    scenario.run_jobs();
    assert_eq!(
        (scenario.tasks(), scenario.progress().as_str()),
        (1, "InProgress 0/5000")
    );
    scenario.assign_task(task);
    assert!(scenario.report_status(task, WorkStatus::Built(built_index(1))));
    assert_eq!(scenario.progress(), "Finished 5000/5000");
}

#[test]
fn build_that_kills_its_workers_is_abandoned() {
    let (mut scenario, index) = Scenario::with_index();
    let segment = scenario.flush(5_000);
    for _ in 0..INDEX_FAILURES_MAX {
        let task = scenario.task(segment, index);
        scenario.assign_task(task);
        assert!(scenario.report_status(task, WorkStatus::Held { generation: 0 }));
        let ids = vec![scenario.session];
        assert!(scenario.state.apply(&Command::ExpireLeases { ids }).is_ok());
        let worker = WorkerId(scenario.session.0);
        assert!(
            scenario
                .state
                .apply(&Command::Work(WorkCommand::Reclaim { worker }))
                .is_ok()
        );
        (scenario.session, scenario.epoch) = open_index_node(&mut scenario.state);
    }
    let abandoned = "Failed 0/5000 its worker was gone before it was done";
    assert_eq!((scenario.tasks(), scenario.progress().as_str()), (0, abandoned));
}

#[test]
fn new_segments_are_indexed_before_those_that_are_older_than_the_index() {
    let mut scenario = Scenario::new();
    let old: Vec<_> = (0..=JOB_STEP_OBJECTS_MAX)
        .map(|_| scenario.flush(5_000))
        .collect();
    let created = scenario.state.apply(&create_index("", |_| ()));
    let Ok(Reply::Index(IndexReply::Created { id: index })) = created else {
        panic!("{created:?}");
    };
    assert_eq!(scenario.tasks(), 0);
    let new = scenario.flush(5_000);
    assert_eq!(scenario.run_jobs(), 2, "the backlog needs two job steps");
    assert_eq!(scenario.tasks(), old.len() + 1);
    let image = scenario.state.image();
    let mut unassigned = image.unassigned_work(WorkKind::IndexTask);
    assert_eq!(
        unassigned.next().map(|(_, task)| task),
        Some(scenario.task(new, index))
    );
    assert_eq!(
        unassigned.next().map(|(_, task)| task),
        Some(scenario.task(old[0], index))
    );
}

#[test]
fn drops_and_compactions_remove_tasks_and_results() {
    // Each case removes something: segments by a drop or a compaction, the index, or the collection.
    for case in ["dropped", "compacted", "index", "collection"] {
        let (mut scenario, index) = Scenario::with_index();
        let (built, building) = (scenario.flush(5_000), scenario.flush(5_000));
        for segment in [built, building] {
            scenario.assign_task(scenario.task(segment, index));
        }
        assert!(scenario.report_status(scenario.task(built, index), WorkStatus::Built(built_index(1))));
        let dropped = [built, building].map(|id| {
            let mut segment = scenario.segment(id);
            segment.state = SegmentState::Dropped;
            segment
        });
        let output = new_segment(scenario.collection, SegmentId(building.0 + 1), 9_000);
        match case {
            "index" => assert!(scenario.state.apply(&drop_index("vector")).is_ok()),
            "collection" => {
                let name = "books".to_owned();
                let drop = DropCollection {
                    name,
                    ..DropCollection::default()
                };
                assert!(scenario.state.apply(&Command::DropCollection(drop)).is_ok());
            }
            _ => scenario.state.change(|txn| {
                dropped
                    .iter()
                    .for_each(|segment| data::segment_tables::put(txn, segment));
                if case == "compacted" {
                    txn.next_id();
                    data::segment_tables::put(txn, &output);
                    let (inputs, outputs) = (&dropped[..], std::slice::from_ref(&output));
                    segment_event::publish(txn, SegmentEvent::Compacted { inputs, outputs });
                } else {
                    for segment in &dropped {
                        segment_event::publish(txn, SegmentEvent::Dropped(segment));
                    }
                }
            }),
        }
        scenario.state.audit();
        scenario.run_jobs();
        let image = scenario.state.image();
        assert!(
            image.index_results(scenario.collection, built).is_empty(),
            "{case}"
        );
        // A retired task is obsolete, but exists until its worker responds.
        let task = scenario.task(building, index);
        assert!(
            image
                .work_state(task)
                .is_some_and(|work_state| work_state.retired),
            "{case}"
        );
        assert!(
            !scenario.report_status(task, WorkStatus::Built(built_index(1))),
            "{case}: a result for a retired task is stale"
        );
        assert_eq!(scenario.tasks(), usize::from(case == "compacted"), "{case}");
    }
}

#[test]
fn segments_are_listed_in_pages_or_by_their_ids() {
    let (mut scenario, index) = Scenario::with_index();
    let ids: Vec<_> = [5_000, 9, 6_000, 7_000].map(|rows| scenario.flush(rows)).into();
    scenario.assign_task(scenario.task(ids[0], index));
    scenario.assign_task(scenario.task(ids[2], index));
    assert!(scenario.report_status(
        scenario.task(ids[2], index),
        WorkStatus::Failed { why: "no".into() }
    ));
    let image = scenario.state.image();
    let list = |wanted: &[SegmentId], rows, token: &str| {
        let token = token.to_owned();
        let page = PageRequest { rows, token };
        let names = ("", "books", "vector");
        image.list_segment_indexes(names, wanted, &page).expect("a page")
    };
    let states = |items: &[SegmentIndex]| -> Vec<_> {
        items
            .iter()
            .map(|item| (item.segment, item.state, item.why.clone()))
            .collect()
    };
    let first = list(&[], 3, "");
    let want = [
        (ids[0], IndexState::InProgress, String::new()),
        (ids[1], IndexState::Finished, String::new()),
        (ids[2], IndexState::Retry, "no".to_owned()),
    ];
    assert_eq!(states(&first.items), want);
    let second = list(&[], 3, &first.next_token);
    let last = (ids[3], IndexState::Unissued, String::new());
    assert_eq!(
        (states(&second.items), second.next_token.as_str()),
        (vec![last], "")
    );
    let by_id = list(&[ids[2], ids[1], ids[2], SegmentId(999)], 1, "");
    assert_eq!(states(&by_id.items), want[1..2]);
    let by_id = list(&[ids[2], ids[1]], 1, &by_id.next_token);
    assert_eq!(
        (states(&by_id.items), by_id.next_token.as_str()),
        (want[2..].to_vec(), "")
    );
}

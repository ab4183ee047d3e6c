//! Tests that a garbage collector can find the files of everything that is dropped.

use quorate_state::{PageRequest, feature};
use quorate_types::LogTime;
use quorate_types::limits::DROPPED_SEGMENT_TTL_MS;

use super::{Scenario, built_index, drop_index};
use crate::command::{CoordinatorCommand as Command, DropCollection};
use crate::vector::data::command::DataCommand;
use crate::vector::data::read::SegmentFilter;
use crate::work::command::WorkStatus;

/// Drops `what` while one build has finished with one file, and another is about to finish with two.
fn after_dropping(what: &str, level: u32) -> Scenario {
    let (mut scenario, index) = Scenario::with_index();
    scenario.state.raise_feature_level(level);
    let (collection, segments) = (
        scenario.collection,
        vec![scenario.flush(5_000), scenario.flush(5_000)],
    );
    let [early, late] = [0, 1].map(|at| scenario.task(segments[at], index));
    scenario.assign_task(early);
    assert!(scenario.report_status(early, WorkStatus::Built(built_index(1))));
    scenario.assign_task(late);
    assert!(file_counts(&scenario).is_empty(), "files in use are not listed");
    let command = match what {
        "index" => drop_index("vector"),
        "segments" => Command::Data(DataCommand::DropSegments { collection, segments }),
        _ => Command::DropCollection(DropCollection {
            name: "books".into(),
            ..DropCollection::default()
        }),
    };
    assert!(scenario.state.apply_at(1_000, &command).is_ok());
    scenario.run_jobs();
    for _ in 0..2 {
        assert!(!scenario.report_status(late, WorkStatus::Built(built_index(2))));
    }
    scenario
}

fn file_counts(scenario: &Scenario) -> Vec<usize> {
    let page = scenario
        .state
        .image()
        .list_dropped_indexes(&PageRequest::default());
    page.expect("the command succeeds")
        .items
        .iter()
        .map(|dropped| dropped.files.len())
        .collect()
}

fn purge_at(scenario: &mut Scenario, now_ms: u64) {
    let purge = Command::Data(DataCommand::PurgeSegments);
    assert!(scenario.state.apply_at(now_ms, &purge).is_ok());
}

#[test]
fn index_files_stay_listed_until_they_are_purged() {
    let due = 1_000 + DROPPED_SEGMENT_TTL_MS;
    for what in ["index", "segments", "collection"] {
        assert!(file_counts(&after_dropping(what, feature::ROLES)).is_empty());
        let mut scenario = after_dropping(what, feature::DROPPED_INDEXES);
        for (now_ms, want) in [(due - 1, vec![1, 2]), (due, vec![])] {
            let is_due = scenario.state.image().has_segments_to_purge(LogTime(now_ms));
            purge_at(&mut scenario, now_ms);
            assert_eq!((is_due, file_counts(&scenario)), (now_ms == due, want), "{what}");
        }
    }
}

#[test]
fn the_segments_of_a_dropped_collection_stay_listed_until_they_are_purged() {
    let mut scenario = after_dropping("collection", feature::DROPPED_INDEXES);
    let list = |scenario: &Scenario| {
        let (filter, page) = (SegmentFilter::default(), PageRequest::default());
        scenario
            .state
            .image()
            .list_segments(scenario.collection, &filter, &page)
    };
    let image = scenario.state.image();
    let page = |token| {
        image
            .list_dropped_segments(&PageRequest { rows: 1, token })
            .expect("the command succeeds")
    };
    let first = page(String::new());
    let second = page(first.next_token);
    assert_eq!((first.items.len(), second.next_token.as_str()), (1, ""));
    assert_eq!(
        list(&scenario).expect("the command succeeds").items,
        [first.items, second.items].concat()
    );
    purge_at(&mut scenario, 1_000 + DROPPED_SEGMENT_TTL_MS);
    assert!(list(&scenario).is_err());
}

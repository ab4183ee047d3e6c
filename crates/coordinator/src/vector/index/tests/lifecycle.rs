//! A property test: after any sequence of events, every segment is eventually indexed. A *job* is
//! background work that advances one step per command.

use proptest::prelude::*;
use quorate_state::PageRequest;

use super::*;
use crate::vector::index::progress::SegmentIndex;

/// A random event. A `usize` selects the segment, job or task; the `u8` selects the reported status.
#[derive(Debug, Clone, Copy)]
enum Event {
    Flush(u64),
    DropSegment(usize),
    Compact(usize),
    CreateIndex,
    AlterIndex,
    DropIndex,
    StepJob(usize),
    Assign(usize),
    Report(usize, u8),
    WorkerDies,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => prop::sample::select(vec![9, 5_000, 6_000]).prop_map(Event::Flush),
        1 => any::<usize>().prop_map(Event::DropSegment),
        1 => any::<usize>().prop_map(Event::Compact),
        2 => Just(Event::CreateIndex),
        1 => Just(Event::AlterIndex),
        1 => Just(Event::DropIndex),
        4 => any::<usize>().prop_map(Event::StepJob),
        5 => any::<usize>().prop_map(Event::Assign),
        6 => (any::<usize>(), any::<u8>()).prop_map(|(at, status)| Event::Report(at, status)),
        1 => Just(Event::WorkerDies),
    ]
}

impl Scenario {
    fn flushed(&self) -> Vec<Segment> {
        let image = self.state.image();
        let page = PageRequest::default();
        let all = image.list_segment_indexes(("", "books", "vector"), &[], &page);
        let all = all.map_or_else(|_| Vec::new(), |page| page.items);
        let segment = |entry: &SegmentIndex| new_segment(self.collection, entry.segment, entry.rows);
        all.iter().map(segment).collect()
    }

    fn replace(&mut self, mut old: Segment, output_rows: Option<u64>) {
        old.state = SegmentState::Dropped;
        let collection = self.collection;
        self.state.change(|txn| {
            data::segment_tables::put(txn, &old);
            match output_rows {
                None => segment_event::publish(txn, SegmentEvent::Dropped(&old)),
                Some(rows) => {
                    let output = new_segment(collection, SegmentId(txn.next_id()), rows);
                    data::segment_tables::put(txn, &output);
                    let (inputs, outputs) = (std::slice::from_ref(&old), std::slice::from_ref(&output));
                    segment_event::publish(txn, SegmentEvent::Compacted { inputs, outputs });
                }
            }
        });
    }

    fn apply_event(&mut self, event: Event) {
        let image = self.state.image();
        let worker = WorkerId(self.session.0);
        let nth = |at: usize, count: usize| (count > 0).then(|| at % count);
        match event {
            Event::Flush(rows) => drop(self.flush(rows)),
            Event::DropSegment(at) | Event::Compact(at) => {
                let output_rows = matches!(event, Event::Compact(_)).then_some(7_000);
                let all = self.flushed();
                if let Some(at) = nth(at, all.len()) {
                    self.replace(all[at].clone(), output_rows);
                }
            }
            Event::CreateIndex => assert!(self.state.apply(&create_index("", |_| ())).is_ok()),
            Event::AlterIndex => drop(self.state.apply(&alter_index("vector", &[("mmap.enabled", "1")]))),
            Event::DropIndex => assert!(self.state.apply(&drop_index("vector")).is_ok()),
            Event::StepJob(at) => {
                let all: Vec<_> = image.jobs().collect();
                if let Some(at) = nth(at, all.len()) {
                    let step = Command::Work(WorkCommand::Step(all[at]));
                    assert!(self.state.apply(&step).is_ok());
                }
            }
            Event::Assign(at) => {
                let all: Vec<_> = image.unassigned_work(WorkKind::IndexTask).collect();
                if let Some(at) = nth(at, all.len()) {
                    self.assign_task(all[at].1);
                }
            }
            Event::Report(at, status) => {
                let all: Vec<_> = image.assignments(worker).collect();
                if let Some(at) = nth(at, all.len()) {
                    let status = match status % 4 {
                        0 => WorkStatus::Held { generation: 0 },
                        1 => WorkStatus::Released,
                        2 => WorkStatus::Failed { why: "no".into() },
                        _ => WorkStatus::Built(built_index(1)),
                    };
                    self.report_status(all[at].work, status);
                }
            }
            Event::WorkerDies => {
                let ids = vec![self.session];
                assert!(self.state.apply(&Command::ExpireLeases { ids }).is_ok());
                assert!(
                    self.state
                        .apply(&Command::Work(WorkCommand::Reclaim { worker }))
                        .is_ok()
                );
                (self.session, self.epoch) = open_index_node(&mut self.state);
            }
        }
        self.state.audit();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_segment_is_eventually_indexed(events in prop::collection::vec(event(), 0..60)) {
        let mut scenario = Scenario::new();
        for event in events {
            scenario.apply_event(event);
        }
        scenario.apply_event(Event::CreateIndex);
        scenario.apply_event(Event::AlterIndex);
        scenario.run_jobs();
        // Finish the assigned tasks, including obsolete ones, and then the unassigned ones.
        while let Some(assignment) = scenario.state.image().assignments(WorkerId(scenario.session.0)).next() {
            scenario.report_status(assignment.work, WorkStatus::Built(built_index(1)));
        }
        while let Some((_, task)) = scenario.state.image().unassigned_work(WorkKind::IndexTask).next() {
            scenario.assign_task(task);
            prop_assert!(scenario.report_status(task, WorkStatus::Built(built_index(1))));
        }
        prop_assert_eq!(scenario.tasks(), 0);
        prop_assert!(scenario.progress().starts_with("Finished"), "{}", scenario.progress());
    }
}

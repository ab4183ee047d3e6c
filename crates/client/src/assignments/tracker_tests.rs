//! Tests of `AssignmentTracker`. A worker takes (starts serving), holds and releases an assignment. In an
//! update, `anew` starts a full list that replaces all earlier assignments.

use super::*;

enum Step {
    /// An incremental update: the generation, and whether to release the assignment.
    Update(u32, bool),
    Removed,
    /// A full list that omits the assignment.
    EmptyFullList,
    Finished(ActionResult),
    Acknowledged,
    Reattached, // The session has a new stream.
    Lost,       // The worker can no longer serve the assignment.
}

fn work() -> v1::Work {
    v1::Work {
        kind: v1::WorkKind::DataChannel.into(),
        collection_id: 7,
        ..Default::default()
    }
}

fn update(assignments: Vec<v1::Assignment>, gone: Vec<v1::Work>, anew: bool) -> v1::Assignments {
    v1::Assignments {
        anew,
        assignments,
        gone,
        revision: 5,
        ..Default::default()
    }
}

fn assignment(generation: u32, release: bool) -> v1::Assignment {
    v1::Assignment {
        work: Some(work()),
        generation,
        release,
        ..Default::default()
    }
}

/// Returns every action and report that follows a step, as text.
/// `next_action` is told whether a handler slot is free for a take, and for a release.
fn outputs(tracker: &mut AssignmentTracker) -> Vec<String> {
    let mut outputs = Vec::new();
    while let Some(action) = tracker.next_action(true, true) {
        outputs.push(match action {
            Action::Take(assignment) => format!("take {}", assignment.generation),
            Action::Interrupt(_) => "interrupt".to_owned(),
            Action::Release(_) => "release".to_owned(),
        });
    }
    while let Some(request) = tracker.next_request() {
        let RequestKind::Report(report) = request else {
            outputs.push("report drain".to_owned());
            continue;
        };
        outputs.extend(report.reports.into_iter().map(|report| {
            assert_eq!(report.work, Some(work()));
            // `said` is the status that the worker reports.
            match report.said {
                Some(ReportedState::Held(generation)) => format!("report held {generation}"),
                Some(ReportedState::Released(_)) => "report released".to_owned(),
                Some(ReportedState::Failed(why)) => format!("report {why}"),
                Some(ReportedState::Built(_)) => "report built".to_owned(),
                None => "report nothing".to_owned(),
            }
        }));
    }
    outputs
}

#[test]
fn a_worker_follows_the_latest_update() {
    use Step::{Acknowledged, EmptyFullList, Finished, Lost, Reattached, Removed, Update};
    let taken = |generation| Finished(ActionResult::Taken { generation });
    let failed = || Finished(ActionResult::Failed("disk full".to_owned()));
    // Each case has its steps with their expected outputs, and the number of assignments tracked at the end.
    let cases: Vec<(&str, Vec<(Step, &str)>, usize)> = vec![
        (
            "an assignment is taken, updated and released",
            vec![
                (Update(0, false), "take 0"),
                (taken(0), "report held 0"),
                (Acknowledged, ""),
                (Update(1, false), "take 1"),
                (taken(1), "report held 1"),
                (Acknowledged, ""),
                (Update(1, true), "release"),
                (Finished(ActionResult::Released), "report released"),
                (Acknowledged, ""),
            ],
            0,
        ),
        (
            "a repeated update is ignored",
            vec![
                (Update(0, false), "take 0"),
                (Update(0, false), ""),
                (taken(0), "report held 0"),
                (Update(0, false), ""),
            ],
            1,
        ),
        (
            "an assignment is updated while it is being taken",
            vec![
                (Update(0, false), "take 0"),
                (Update(1, false), ""),
                (taken(0), "take 1,report held 0"),
            ],
            1,
        ),
        (
            "an assignment is released while it is being taken",
            vec![
                (Update(0, false), "take 0"),
                (Update(0, true), "interrupt"),
                (Finished(ActionResult::Interrupted), "release"),
                (Finished(ActionResult::Released), "report released"),
            ],
            1,
        ),
        (
            "an assignment is restored while it is being released",
            vec![
                (Update(0, false), "take 0"),
                (Update(0, true), "interrupt"),
                (Update(0, false), ""),
                (Finished(ActionResult::Interrupted), "take 0"),
                (Update(0, true), "interrupt"),
                (Finished(ActionResult::Interrupted), "release"),
                (Update(0, false), ""),
                (Finished(ActionResult::Released), "take 0"),
            ],
            1,
        ),
        (
            "a restarted worker confirms the release of an assignment that it never took",
            vec![(Update(3, true), "report released"), (Acknowledged, "")],
            0,
        ),
        (
            "updates of an ended assignment are ignored until the acknowledgement",
            vec![
                (Update(0, false), "take 0"),
                (failed(), "report disk full"),
                (Update(0, false), ""),
                (Acknowledged, ""),
                (Update(0, false), "take 0"),
            ],
            1,
        ),
        (
            "an assignment that the cluster removes is released without a report",
            vec![
                (Update(0, false), "take 0"),
                (taken(0), "report held 0"),
                (Removed, "release"),
                (Finished(ActionResult::Released), ""),
            ],
            0,
        ),
        (
            "an assignment that a full list omits is released",
            vec![
                (Update(0, false), "take 0"),
                (EmptyFullList, "interrupt"),
                (Finished(ActionResult::Interrupted), "release"),
                (Finished(ActionResult::Released), ""),
            ],
            0,
        ),
        (
            "the failure of a removed assignment is not reported",
            vec![
                (Update(0, false), "take 0"),
                (Removed, "interrupt"),
                (failed(), ""),
            ],
            0,
        ),
        (
            "an unacknowledged report is sent again on the next stream",
            vec![
                (Update(0, false), "take 0"),
                (taken(0), "report held 0"),
                (Reattached, "report held 0"),
                (Acknowledged, ""),
                (Reattached, ""),
            ],
            1,
        ),
        (
            "the loss of a held assignment is reported",
            vec![
                (Update(0, false), "take 0"),
                (taken(0), "report held 0"),
                (Acknowledged, ""),
                (Lost, "report lost it"),
            ],
            1,
        ),
        (
            "a built index is reported",
            vec![
                (Update(0, false), "take 0"),
                (
                    Finished(ActionResult::Built(v1::BuiltIndex::default())),
                    "report built",
                ),
                (Acknowledged, ""),
            ],
            0,
        ),
    ];
    for (name, steps, remaining) in cases {
        let mut tracker = AssignmentTracker::default();
        for (number, (step, want)) in steps.into_iter().enumerate() {
            match step {
                Update(generation, release) => {
                    tracker.on_assignments(update(vec![assignment(generation, release)], vec![], false));
                }
                Removed => tracker.on_assignments(update(vec![], vec![work()], false)),
                EmptyFullList => tracker.on_assignments(update(vec![], vec![], true)),
                Finished(result) => tracker.on_result(work_key(&work()), result),
                Acknowledged => {
                    let number = tracker.last_report_number;
                    tracker.on_reported(&v1::WorkReported {
                        number,
                        stale: vec![],
                    });
                }
                Reattached => tracker.on_attached(),
                Lost => assert!(tracker.on_lost(work_key(&work()), "lost it".to_owned())),
            }
            assert_eq!(outputs(&mut tracker).join(","), want, "{name}, step {number}");
        }
        assert_eq!(tracker.len(), remaining, "{name}");
    }
}

#[test]
fn a_list_split_over_messages_is_complete_once_a_message_has_a_revision() {
    let channel = |collection_id| v1::Assignment {
        work: Some(v1::Work {
            collection_id,
            ..work()
        }),
        ..Default::default()
    };
    let mut tracker = AssignmentTracker::default();
    tracker.on_assignments(update(vec![channel(1), channel(2)], vec![], true));
    assert_eq!((tracker.len(), tracker.subscribe_request().revision), (2, 5));
    let list_message = |anew, collection_id, revision| v1::Assignments {
        revision,
        ..update(vec![channel(collection_id)], vec![], anew)
    };
    tracker.on_assignments(list_message(true, 2, 0));
    assert_eq!(
        (tracker.len(), tracker.subscribe_request().revision),
        (2, 5),
        "nothing is removed while the list is incomplete"
    );
    tracker.on_assignments(list_message(false, 3, 9));
    assert_eq!(
        (tracker.len(), tracker.subscribe_request().revision),
        (2, 9),
        "collection 1 is unassigned"
    );
}

#[test]
fn a_drain_is_requested_once_per_stream_until_the_cluster_confirms_it() {
    let mut tracker = AssignmentTracker::default();
    tracker.drain();
    assert_eq!(outputs(&mut tracker), ["report drain"]);
    tracker.on_attached();
    assert_eq!(outputs(&mut tracker), ["report drain"]);
    let mut drained = update(vec![], vec![], false);
    drained.draining = true;
    tracker.on_assignments(drained);
    tracker.on_attached();
    assert_eq!(outputs(&mut tracker), [""; 0]);
    assert!(tracker.is_draining());
}

#[test]
fn no_action_starts_without_a_free_handler_slot() {
    let mut tracker = AssignmentTracker::default();
    tracker.on_assignments(update(vec![assignment(0, false)], vec![], false));
    assert_eq!(tracker.next_action(false, true), None);
    assert!(matches!(tracker.next_action(true, false), Some(Action::Take(_))));
    tracker.on_assignments(update(vec![assignment(0, true)], vec![], false));
    assert!(
        matches!(tracker.next_action(false, false), Some(Action::Interrupt(_))),
        "an interrupt needs no free slot"
    );
    tracker.on_result(work_key(&work()), ActionResult::Interrupted);
    assert_eq!(tracker.next_action(true, false), None);
    assert!(matches!(
        tracker.next_action(true, true),
        Some(Action::Release(_))
    ));
}

#[test]
fn a_shard_is_taken_once_its_segment_map_is_complete_and_the_worker_confirms_the_map() {
    let shard = v1::Work {
        kind: v1::WorkKind::QueryChannel.into(),
        ..work()
    };
    let assigned = v1::Assignment {
        work: Some(shard),
        ..Default::default()
    };
    let segment = |segment_id| v1::ShardSegment {
        segment_id,
        ..Default::default()
    };
    let view = |anew, id| v1::ShardView {
        shard: Some(shard),
        anew,
        segments: vec![segment(id)],
        ..Default::default()
    };
    let mut tracker = AssignmentTracker::default();
    tracker.on_assignments(v1::Assignments {
        assignments: vec![assigned.clone()],
        shards: vec![view(true, 1)],
        ..Default::default()
    });
    assert_eq!(tracker.next_action(true, true), None, "the map is incomplete");
    tracker.on_assignments(v1::Assignments {
        shards: vec![view(false, 2)],
        revision: 5,
        view: 7,
        ..Default::default()
    });
    assert_eq!(
        tracker.next_action(true, true),
        Some(Action::Take(assigned.clone()))
    );
    let taken = tracker.shard_handle(work_key(&shard), assigned);
    assert_eq!(taken.view().segments().count(), 2);
    let seen = v1::ViewSeen { view: 7 };
    assert_eq!(tracker.next_request(), Some(RequestKind::Seen(seen)));
    assert!(!tracker.has_request());
}

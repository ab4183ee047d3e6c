//! The worker's side of `assignment.proto`, step by step.

use super::*;

/// What happens to a worker with one hand for taking and one for leaving.
enum Step {
    /// A difference: generation, and whether to let go.
    Told(u32, bool),
    Gone,
    /// A whole list without the work.
    Empty,
    Did(ActionResult),
    Answered,
    Reattached,
    Lost,
}

fn work() -> v1::Work {
    v1::Work {
        kind: v1::WorkKind::DataChannel.into(),
        collection_id: 7,
        ..Default::default()
    }
}

fn told(assignments: Vec<v1::Assignment>, gone: Vec<v1::Work>, anew: bool) -> v1::Assignments {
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

/// Everything that the worker does and says after a step, in words.
fn moves(tracker: &mut AssignmentTracker) -> Vec<String> {
    let mut moves = Vec::new();
    while let Some(action) = tracker.action(true, true) {
        moves.push(match action {
            Action::Take(told) => format!("take {}", told.generation),
            Action::Interrupt(_) => "interrupt".to_owned(),
            Action::Leave(_) => "leave".to_owned(),
        });
    }
    while let Some(word) = tracker.word() {
        let Asked::Report(report) = word else {
            moves.push("say drain".to_owned());
            continue;
        };
        moves.extend(report.reports.into_iter().map(|report| {
            assert_eq!(report.work, Some(work()));
            match report.said {
                Some(Said::Held(generation)) => format!("say held {generation}"),
                Some(Said::Released(_)) => "say released".to_owned(),
                Some(Said::Failed(why)) => format!("say {why}"),
                Some(Said::Built(_)) => "say built".to_owned(),
                None => "say nothing".to_owned(),
            }
        }));
    }
    moves
}

#[test]
fn a_worker_follows_the_last_word() {
    use Step::{Answered, Did, Empty, Gone, Lost, Reattached, Told};
    let taken = |generation| Did(ActionResult::Taken { generation });
    let failed = || Did(ActionResult::Failed("no room".to_owned()));
    let cases: Vec<(&str, Vec<(Step, &str)>, usize)> = vec![
        (
            "taken, changed, let go",
            vec![
                (Told(0, false), "take 0"),
                (taken(0), "say held 0"),
                (Answered, ""),
                (Told(1, false), "take 1"),
                (taken(1), "say held 1"),
                (Answered, ""),
                (Told(1, true), "leave"),
                (Did(ActionResult::Left), "say released"),
                (Answered, ""),
            ],
            0,
        ),
        (
            "told twice is told once",
            vec![
                (Told(0, false), "take 0"),
                (Told(0, false), ""),
                (taken(0), "say held 0"),
                (Told(0, false), ""),
            ],
            1,
        ),
        (
            "changed while it is taken",
            vec![
                (Told(0, false), "take 0"),
                (Told(1, false), ""),
                (taken(0), "take 1,say held 0"),
            ],
            1,
        ),
        (
            "let go while it is taken",
            vec![
                (Told(0, false), "take 0"),
                (Told(0, true), "interrupt"),
                (Did(ActionResult::Interrupted), "leave"),
                (Did(ActionResult::Left), "say released"),
            ],
            1,
        ),
        (
            "wanted again after all",
            vec![
                (Told(0, false), "take 0"),
                (Told(0, true), "interrupt"),
                (Told(0, false), ""),
                (Did(ActionResult::Interrupted), "take 0"),
                (Told(0, true), "interrupt"),
                (Did(ActionResult::Interrupted), "leave"),
                (Told(0, false), ""),
                (Did(ActionResult::Left), "take 0"),
            ],
            1,
        ),
        (
            "to be let go of by somebody who was started again",
            vec![(Told(3, true), "say released"), (Answered, "")],
            0,
        ),
        (
            "what is said of a work that has ended here does not count before the answer",
            vec![
                (Told(0, false), "take 0"),
                (failed(), "say no room"),
                (Told(0, false), ""),
                (Answered, ""),
                (Told(0, false), "take 0"),
            ],
            1,
        ),
        (
            "gone",
            vec![
                (Told(0, false), "take 0"),
                (taken(0), "say held 0"),
                (Gone, "leave"),
                (Did(ActionResult::Left), ""),
            ],
            0,
        ),
        (
            "not in the list",
            vec![
                (Told(0, false), "take 0"),
                (Empty, "interrupt"),
                (Did(ActionResult::Interrupted), "leave"),
                (Did(ActionResult::Left), ""),
            ],
            0,
        ),
        (
            "failed when it was gone already",
            vec![(Told(0, false), "take 0"), (Gone, "interrupt"), (failed(), "")],
            0,
        ),
        (
            "what was not answered is said again on the next stream",
            vec![
                (Told(0, false), "take 0"),
                (taken(0), "say held 0"),
                (Reattached, "say held 0"),
                (Answered, ""),
                (Reattached, ""),
            ],
            1,
        ),
        (
            "lost",
            vec![
                (Told(0, false), "take 0"),
                (taken(0), "say held 0"),
                (Answered, ""),
                (Lost, "say gone wrong"),
            ],
            1,
        ),
        (
            "built",
            vec![
                (Told(0, false), "take 0"),
                (Did(ActionResult::Built(v1::BuiltIndex::default())), "say built"),
                (Answered, ""),
            ],
            0,
        ),
    ];
    for (name, steps, left) in cases {
        let mut tracker = AssignmentTracker::default();
        for (number, (step, want)) in steps.into_iter().enumerate() {
            match step {
                Told(generation, release) => {
                    tracker.told(told(vec![assignment(generation, release)], vec![], false));
                }
                Gone => tracker.told(told(vec![], vec![work()], false)),
                Empty => tracker.told(told(vec![], vec![], true)),
                Did(done) => tracker.done(key(&work()), done),
                Answered => {
                    let number = tracker.last_number;
                    tracker.answered(&v1::WorkReported {
                        number,
                        stale: vec![],
                    });
                }
                Reattached => tracker.attached(),
                Lost => assert!(tracker.lost(key(&work()), "gone wrong".to_owned())),
            }
            assert_eq!(moves(&mut tracker).join(","), want, "{name}, step {number}");
        }
        assert_eq!(tracker.len(), left, "{name}");
    }
}

#[test]
fn a_list_in_parts_ends_with_its_revision() {
    let channel = |collection_id| v1::Assignment {
        work: Some(v1::Work {
            collection_id,
            ..work()
        }),
        ..Default::default()
    };
    let mut tracker = AssignmentTracker::default();
    tracker.told(told(vec![channel(1), channel(2)], vec![], true));
    assert_eq!((tracker.len(), tracker.takes().revision), (2, 5));
    let part = |anew, collection_id, revision| v1::Assignments {
        revision,
        ..told(vec![channel(collection_id)], vec![], anew)
    };
    tracker.told(part(true, 2, 0));
    assert_eq!((tracker.len(), tracker.takes().revision), (2, 5), "more follows");
    tracker.told(part(false, 3, 9));
    assert_eq!((tracker.len(), tracker.takes().revision), (2, 9), "1 is gone");
}

#[test]
fn emptying_is_asked_for_once_a_stream_until_it_is_so() {
    let mut tracker = AssignmentTracker::default();
    tracker.drain();
    assert_eq!(moves(&mut tracker), ["say drain"]);
    tracker.attached();
    assert_eq!(moves(&mut tracker), ["say drain"]);
    let mut drained = told(vec![], vec![], false);
    drained.draining = true;
    tracker.told(drained);
    tracker.attached();
    assert_eq!(moves(&mut tracker), [""; 0]);
    assert!(tracker.is_draining());
}

#[test]
fn hands_bound_what_is_begun() {
    let mut tracker = AssignmentTracker::default();
    tracker.told(told(vec![assignment(0, false)], vec![], false));
    assert_eq!(tracker.action(false, true), None);
    assert!(matches!(tracker.action(true, false), Some(Action::Take(_))));
    tracker.told(told(vec![assignment(0, true)], vec![], false));
    assert!(
        matches!(tracker.action(false, false), Some(Action::Interrupt(_))),
        "at once"
    );
    tracker.done(key(&work()), ActionResult::Interrupted);
    assert_eq!(tracker.action(true, false), None);
    assert!(matches!(tracker.action(true, true), Some(Action::Leave(_))));
}

#[test]
fn a_shard_is_taken_with_its_whole_view_which_is_said_to_be_seen() {
    let shard = v1::Work {
        kind: v1::WorkKind::QueryChannel.into(),
        ..work()
    };
    let given = v1::Assignment {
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
    tracker.told(v1::Assignments {
        assignments: vec![given.clone()],
        shards: vec![view(true, 1)],
        ..Default::default()
    });
    assert_eq!(tracker.action(true, true), None, "there is more");
    tracker.told(v1::Assignments {
        shards: vec![view(false, 2)],
        revision: 5,
        view: 7,
        ..Default::default()
    });
    assert_eq!(tracker.action(true, true), Some(Action::Take(given.clone())));
    let taken = tracker.shard(key(&shard), given);
    assert_eq!(taken.view().segments().count(), 2);
    let seen = v1::ViewSeen { view: 7 };
    assert_eq!(tracker.word(), Some(Asked::Seen(seen)));
    assert!(!tracker.has_word());
}

//! Shard views after sequences of updates.

use super::*;

fn node(worker_id: u64, address: &str) -> v1::QueryNode {
    v1::QueryNode {
        worker_id,
        address: address.to_owned(),
        ..Default::default()
    }
}

fn segment(segment_id: u64, place: Told, worker_id: u64) -> v1::ShardSegment {
    v1::ShardSegment {
        segment_id,
        place: place.into(),
        worker_id,
        ..Default::default()
    }
}

fn shard() -> v1::Work {
    v1::Work {
        kind: v1::WorkKind::QueryChannel.into(),
        collection_id: 3,
        ..Default::default()
    }
}

fn told(anew: bool, last_segment_id: u64, segments: Vec<v1::ShardSegment>, gone: &[u64]) -> v1::ShardView {
    let nodes = segments.iter().filter(|segment| segment.worker_id != 0);
    let nodes = nodes.map(|segment| node(segment.worker_id, "a")).collect();
    v1::ShardView {
        shard: Some(shard()),
        anew,
        segments,
        gone_segment_ids: gone.to_vec(),
        last_segment_id,
        nodes,
    }
}

/// A view in words.
fn words(view: &ShardView) -> String {
    let word = |segment: ViewedSegment<'_>| match segment.place {
        Place::Growing => format!("{} grows", segment.id),
        Place::Leader => format!("{} here", segment.id),
        Place::Node(node) => format!("{} at {}{}", segment.id, node.worker_id, node.address),
        Place::Nobody => format!("{} nowhere", segment.id),
    };
    view.segments().map(word).collect::<Vec<_>>().join(", ")
}

#[test]
fn a_view_follows_what_is_told() {
    use Told::{Growing, Leader, Nobody, Node};
    let steps = [
        (
            "begun",
            told(true, 9, vec![segment(5, Growing, 0), segment(6, Node, 2)], &[]),
            "5 grows, 6 at 2a",
        ),
        (
            "flushed",
            told(false, 9, vec![segment(5, Leader, 0)], &[]),
            "5 here, 6 at 2a",
        ),
        (
            "held, and compacted",
            told(false, 12, vec![segment(5, Node, 3), segment(11, Node, 2)], &[6]),
            "5 at 3a, 11 at 2a",
        ),
        (
            "a node is elsewhere",
            v1::ShardView {
                nodes: vec![node(3, "b")],
                ..told(false, 12, vec![], &[])
            },
            "5 at 3b, 11 at 2a",
        ),
        (
            "lost",
            told(false, 12, vec![segment(5, Nobody, 0)], &[]),
            "5 nowhere, 11 at 2a",
        ),
        (
            "by a node that was not named",
            v1::ShardView {
                nodes: vec![],
                ..told(false, 12, vec![segment(5, Node, 9)], &[])
            },
            "5 nowhere, 11 at 2a",
        ),
        (
            "begun anew",
            told(true, 20, vec![segment(5, Node, 3)], &[]),
            "5 at 3a",
        ),
    ];
    let mut view = ShardView::default();
    for (name, told, want) in steps {
        view.apply(told);
        assert_eq!(words(&view), want, "{name}");
    }
}

#[test]
fn rows_from_the_channel_are_searched_here_until_others_have_them() {
    let segments = vec![
        segment(5, Told::Growing, 0),
        segment(6, Told::Leader, 0),
        segment(7, Told::Node, 2),
        segment(8, Told::Nobody, 0),
    ];
    let mut view = ShardView::default();
    view.apply(told(true, 10, segments, &[]));
    let cases = [
        (5, true, "it grows"),
        (6, true, "it was flushed just now"),
        (7, false, "a node has it"),
        (8, false, "a node had it"),
        (9, false, "it was compacted"),
        (11, true, "it is newer than the view"),
    ];
    for (id, want, name) in cases {
        assert_eq!(view.is_here(id), want, "{name}");
    }
}

#[test]
fn nodes_that_nobody_names_are_forgotten() {
    let mut view = ShardView::default();
    for worker in 1..1_000 {
        view.apply(told(false, 9, vec![segment(5, Told::Node, worker)], &[]));
        assert_eq!(words(&view), format!("5 at {worker}a"));
    }
    assert!(view.nodes.len() <= 2, "{:?}", view.nodes);
}

#[test]
fn what_is_told_counts_at_once_and_leaves_old_views_alone() {
    let mut views = Views::default();
    let key = key(&shard());
    views.told(vec![told(true, 9, vec![segment(5, Told::Leader, 0)], &[])]);
    views.settle(|_| true);
    let handle = Shard {
        assignment: v1::Assignment::default(),
        view: views.watch(key),
    };
    let before = handle.view();
    views.told(vec![told(false, 9, vec![segment(5, Told::Node, 2)], &[])]);
    assert_eq!(words(&handle.view()), "5 here", "more is to come");
    views.told(vec![told(false, 9, vec![segment(6, Told::Growing, 0)], &[])]);
    views.settle(|_| true);
    assert_eq!(words(&handle.view()), "5 at 2a, 6 grows");
    assert_eq!(words(&before), "5 here");
    views.told(vec![told(false, 9, vec![], &[5])]);
    views.broke_off();
    views.settle(|_| true);
    assert_eq!(words(&handle.view()), "5 at 2a, 6 grows");
    views.settle(|_| false);
    assert!(handle.view.has_changed().is_err(), "it is not led here any more");
}

//! Tests of segment maps, which say where each segment is searched. An update with `anew` replaces the map.

use super::*;

fn node(worker_id: u64, address: &str) -> v1::QueryNode {
    v1::QueryNode {
        worker_id,
        address: address.to_owned(),
        ..Default::default()
    }
}

fn segment(segment_id: u64, place: ProtoPlace, worker_id: u64) -> v1::ShardSegment {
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

fn update(anew: bool, last_segment_id: u64, segments: Vec<v1::ShardSegment>, gone: &[u64]) -> v1::ShardView {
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

/// Formats where each segment is searched. `6 at 2@a` means segment 6 on worker 2, whose address is `a`.
fn describe(view: &ShardView) -> String {
    let describe_segment = |segment: ViewedSegment<'_>| match segment.place {
        Place::Growing => format!("{} growing", segment.id),
        Place::Leader => format!("{} on leader", segment.id),
        Place::Node(node) => format!("{} at {}@{}", segment.id, node.worker_id, node.address),
        Place::Nobody => format!("{} nowhere", segment.id),
    };
    view.segments()
        .map(describe_segment)
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn a_view_follows_its_updates() {
    use ProtoPlace::{Growing, Leader, Nobody, Node};
    let steps = [
        (
            "initial view",
            update(true, 9, vec![segment(5, Growing, 0), segment(6, Node, 2)], &[]),
            "5 growing, 6 at 2@a",
        ),
        (
            "segment 5 is flushed",
            update(false, 9, vec![segment(5, Leader, 0)], &[]),
            "5 on leader, 6 at 2@a",
        ),
        (
            "node 3 loads segment 5, and 6 is compacted into 11",
            update(false, 12, vec![segment(5, Node, 3), segment(11, Node, 2)], &[6]),
            "5 at 3@a, 11 at 2@a",
        ),
        (
            "a node changes its address",
            v1::ShardView {
                nodes: vec![node(3, "b")],
                ..update(false, 12, vec![], &[])
            },
            "5 at 3@b, 11 at 2@a",
        ),
        (
            "no node has segment 5 any more",
            update(false, 12, vec![segment(5, Nobody, 0)], &[]),
            "5 nowhere, 11 at 2@a",
        ),
        (
            "segment 5 is on an unknown node",
            v1::ShardView {
                nodes: vec![],
                ..update(false, 12, vec![segment(5, Node, 9)], &[])
            },
            "5 nowhere, 11 at 2@a",
        ),
        (
            "replaced by a full view",
            update(true, 20, vec![segment(5, Node, 3)], &[]),
            "5 at 3@a",
        ),
    ];
    let mut view = ShardView::default();
    for (name, message, want) in steps {
        view.apply(message);
        assert_eq!(describe(&view), want, "{name}");
    }
}

#[test]
fn rows_from_the_channel_are_searched_on_the_shard_leader_until_a_node_loads_them() {
    let segments = vec![
        segment(5, ProtoPlace::Growing, 0),
        segment(6, ProtoPlace::Leader, 0),
        segment(7, ProtoPlace::Node, 2),
        segment(8, ProtoPlace::Nobody, 0),
    ];
    let mut view = ShardView::default();
    view.apply(update(true, 10, segments, &[]));
    let cases = [
        (5, true, "a growing segment"),
        (6, true, "a flushed segment that no node has loaded yet"),
        (7, false, "a segment that a node has loaded"),
        (8, false, "a segment whose node was lost"),
        (9, false, "a compacted segment"),
        (11, true, "a segment newer than the view"),
    ];
    for (id, want, name) in cases {
        assert_eq!(view.is_searched_on_leader(id), want, "{name}");
    }
}

#[test]
fn unreferenced_nodes_are_removed() {
    let mut view = ShardView::default();
    for worker in 1..1_000 {
        view.apply(update(false, 9, vec![segment(5, ProtoPlace::Node, worker)], &[]));
        assert_eq!(describe(&view), format!("5 at {worker}@a"));
    }
    assert!(view.nodes.len() <= 2, "{:?}", view.nodes);
}

#[test]
fn updates_are_published_together_and_old_views_do_not_change() {
    let mut views = SegmentMaps::default();
    let key = work_key(&shard());
    views.add_pending(vec![update(
        true,
        9,
        vec![segment(5, ProtoPlace::Leader, 0)],
        &[],
    )]);
    views.publish(|_| true);
    let handle = Shard {
        assignment: v1::Assignment::default(),
        view: views.watch(key),
    };
    let before = handle.view();
    views.add_pending(vec![update(false, 9, vec![segment(5, ProtoPlace::Node, 2)], &[])]);
    assert_eq!(
        describe(&handle.view()),
        "5 on leader",
        "a pending update is not visible"
    );
    views.add_pending(vec![update(
        false,
        9,
        vec![segment(6, ProtoPlace::Growing, 0)],
        &[],
    )]);
    views.publish(|_| true);
    assert_eq!(describe(&handle.view()), "5 at 2@a, 6 growing");
    assert_eq!(describe(&before), "5 on leader");
    views.add_pending(vec![update(false, 9, vec![], &[5])]);
    views.discard_pending();
    views.publish(|_| true);
    assert_eq!(describe(&handle.view()), "5 at 2@a, 6 growing");
    views.publish(|_| false);
    assert!(
        handle.view.has_changed().is_err(),
        "the worker no longer leads the shard"
    );
}

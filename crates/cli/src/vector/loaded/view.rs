//! The JSON and table forms of loaded collections.

use quorate_client::v1;
use serde::Serialize;

use crate::output::json_view::json_view;
use crate::output::table::{Column, left, or_dash, right};
use crate::output::time::format_utc;
use crate::output::{TableRow, enum_name};

json_view! {
    pub(super) struct Progress from progress: v1::LoadProgress {
        state: String = enum_name::load_state(progress.state),
        percent: u32,
        shards: u32,
        shards_served: u32,
        segments: u64,
        segments_served: u64,
    }

    pub(crate) struct Collection from collection: v1::LoadedCollection {
        collection_id: u64,
        name: String,
        replicas: u32,
        #[serde(rename = "partly")]
        partially_loaded: bool = collection.partly,
        since_ms: u64,
        #[serde(flatten)]
        progress: Progress = Progress::of(&collection.progress.unwrap_or_default()),
    }

    pub(crate) struct Partition from partition: v1::LoadedPartition {
        partition_id: u64,
        name: String,
        #[serde(flatten)]
        progress: Progress = Progress::of(&partition.progress.unwrap_or_default()),
    }

    pub(crate) struct QueryNode from node: v1::QueryNode {
        worker_id: u64,
        name: String,
        address: String,
        zone: String,
    }

    pub(crate) struct Replica from replica: v1::CollectionReplica {
        replica_id: u64,
        resource_group: String,
        nodes: Vec<QueryNode> = replica.nodes.iter().map(QueryNode::of).collect(),
    }

    pub(crate) struct LoadedSegment from segment: v1::LoadedSegment {
        segment_id: u64,
        rows: u64,
        state: &'static str = match (segment.leaving, segment.served) {
            (true, _) => "leaving", // The node must release the segment.
            (false, true) => "served",
            (false, false) if segment.node.is_some() => "loading",
            (false, false) => "waiting",
        },
        node: Option<QueryNode> = segment.node.as_ref().map(QueryNode::of),
        failure: String,
    }

    /// A query node's report that it leads a shard, as `quorate watch` prints it.
    pub(crate) struct ShardLeadershipView from leadership: v1::ShardLeadership {
        collection_id: u64,
        replica_id: u64,
        shard: u32,
        worker_id: u64,
        epoch: u64,
        leaving: bool, // The node must release the shard.
    }

    /// The partitions and replicas in which a collection is loaded, as `quorate watch` prints it.
    pub(crate) struct Load from load: v1::Load {
        collection_id: u64,
        /// If true, all partitions except `partition_ids` are loaded, including future ones.
        #[serde(rename = "all_but")]
        excludes_partition_ids: bool = load.all_but,
        partition_ids: Vec<u64>,
        replicas: Vec<LoadedReplica> = load.replicas.iter().map(LoadedReplica::of).collect(),
        since_ms: u64,
    }

    struct LoadedReplica from replica: v1::LoadedReplica {
        replica_id: u64,
        resource_group: String,
    }
}

/// The leader of a shard in one collection replica. `replica_id` is `None` if the shard has no leader.
#[derive(Debug, Serialize)]
pub(crate) struct Leader {
    channel: String,
    replica_id: Option<u64>,
    node: Option<QueryNode>,
}

impl Progress {
    pub(crate) fn show(&self) -> String {
        if self.shards == 0 {
            return format!("{}\n", self.state);
        }
        format!(
            "{}: {} %, {} of {} shards have a leader, {} of {} segments are served\n",
            self.state, self.percent, self.shards_served, self.shards, self.segments_served, self.segments
        )
    }

    fn shards_cell(&self) -> String {
        format!("{}/{}", self.shards_served, self.shards)
    }

    fn segments_cell(&self) -> String {
        format!("{}/{}", self.segments_served, self.segments)
    }
}

impl TableRow for Collection {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("COLLECTION"), |row| row.name.clone()),
        (left("STATE"), |row| row.progress.state.clone()),
        (right("LOADED"), |row| format!("{} %", row.progress.percent)),
        (right("SHARDS"), |row| row.progress.shards_cell()),
        (right("SEGMENTS"), |row| row.progress.segments_cell()),
        (right("REPLICAS"), |row| row.replicas.to_string()),
        (left("PARTITIONS"), |row| {
            if row.partially_loaded { "some" } else { "all" }.to_owned()
        }),
        (left("SINCE"), |row| format_utc(row.since_ms)),
    ];
}

impl TableRow for Partition {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("PARTITION"), |row| row.name.clone()),
        (left("STATE"), |row| row.progress.state.clone()),
        (right("LOADED"), |row| format!("{} %", row.progress.percent)),
        (right("SHARDS"), |row| row.progress.shards_cell()),
        (right("SEGMENTS"), |row| row.progress.segments_cell()),
    ];
}

impl TableRow for QueryNode {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("NODE"), |row| row.name.clone()),
        (left("ADDRESS"), |row| row.address.clone()),
        (left("ZONE"), |row| row.zone.clone()),
        (right("WORKER"), |row| row.worker_id.to_string()),
    ];
}

impl TableRow for Replica {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (right("REPLICA"), |row| row.replica_id.to_string()),
        (left("RESOURCE GROUP"), |row| row.resource_group.clone()),
        (left("NODES"), |row| {
            let names: Vec<_> = row.nodes.iter().map(|node| node.name.as_str()).collect();
            names.join(" ")
        }),
    ];
}

impl Leader {
    /// One row for each of the shard's leaders, or one row without a leader if it has none.
    pub(crate) fn of(shard: &v1::ShardLeaders) -> Vec<Self> {
        let leaderless = Self {
            channel: shard.channel.clone(),
            replica_id: None,
            node: None,
        };
        if shard.leaders.is_empty() {
            return vec![leaderless];
        }
        let leader = |leader: &v1::ShardLeader| Self {
            channel: shard.channel.clone(),
            replica_id: Some(leader.replica_id),
            node: leader.node.as_ref().map(QueryNode::of),
        };
        shard.leaders.iter().map(leader).collect()
    }
}

impl TableRow for Leader {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("CHANNEL"), |row| row.channel.clone()),
        (right("REPLICA"), |row| or_dash(row.replica_id)),
        (left("LEADER"), |row| {
            or_dash(row.node.as_ref().map(|node| &node.name))
        }),
        (left("ADDRESS"), |row| {
            or_dash(row.node.as_ref().map(|node| &node.address))
        }),
    ];
}

impl TableRow for LoadedSegment {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (right("SEGMENT"), |row| row.segment_id.to_string()),
        (right("ROWS"), |row| row.rows.to_string()),
        (left("STATE"), |row| row.state.to_owned()),
        (left("NODE"), |row| {
            or_dash(row.node.as_ref().map(|node| &node.name))
        }),
        (left("LAST FAILURE"), |row| row.failure.clone()),
    ];
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, to_table};

    fn node() -> Option<v1::QueryNode> {
        Some(v1::QueryNode {
            worker_id: 9,
            name: "q1\u{7}".to_owned(),
            address: "h:1".to_owned(),
            zone: "z".to_owned(),
        })
    }

    #[test]
    fn progress_as_text_and_json() {
        let progress = v1::LoadProgress {
            state: v1::LoadState::Loading.into(),
            percent: 62,
            shards: 4,
            shards_served: 4,
            segments: 9,
            segments_served: 4,
        };
        let view = Progress::of(&progress);
        assert_eq!(
            view.show(),
            "loading: 62 %, 4 of 4 shards have a leader, 4 of 9 segments are served\n"
        );
        assert_eq!(Progress::of(&v1::LoadProgress::default()).show(), "unspecified\n");
        let collection = v1::LoadedCollection {
            collection_id: 3,
            name: "books".to_owned(),
            replicas: 2,
            progress: Some(progress),
            since_ms: 1_795_244_622_123,
            partly: true,
        };
        assert_eq!(
            to_table(&[Collection::of(&collection)]),
            "COLLECTION  STATE    LOADED  SHARDS  SEGMENTS  REPLICAS  PARTITIONS  SINCE\n\
             books       loading    62 %     4/4       4/9         2  some        2026-11-21 07:03:42Z\n"
        );
        assert_eq!(
            json_line(&Collection::of(&collection)).unwrap(),
            concat!(
                r#"{"collection_id":3,"name":"books","replicas":2,"partly":true,"since_ms":1795244622123,"#,
                r#""state":"loading","percent":62,"shards":4,"shards_served":4,"segments":9,"segments_served":4}"#,
                "\n"
            )
        );
    }

    #[test]
    fn shard_leaders_and_segment_states() {
        let leader = v1::ShardLeader {
            replica_id: 7,
            node: node(),
        };
        let shards = [("c0", vec![leader]), ("c1", vec![])].map(|(channel, leaders)| v1::ShardLeaders {
            channel: channel.to_owned(),
            leaders,
        });
        let leaders: Vec<_> = shards.iter().flat_map(Leader::of).collect();
        assert_eq!(
            to_table(&leaders),
            "CHANNEL  REPLICA  LEADER   ADDRESS\n\
             c0             7  q1\\u{7}  h:1\n\
             c1             -  -        -\n"
        );
        let segment = |served, leaving, node| v1::LoadedSegment {
            segment_id: 5,
            rows: 100,
            node,
            served,
            leaving,
            failure: String::new(),
        };
        let states = [
            segment(true, false, node()),
            segment(true, true, node()),
            segment(false, false, node()),
            segment(false, false, None),
        ];
        assert_eq!(
            states.map(|segment| LoadedSegment::of(&segment).state),
            ["served", "leaving", "loading", "waiting"]
        );
    }
}

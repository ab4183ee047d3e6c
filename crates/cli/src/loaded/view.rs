//! The JSON and table forms of loaded collections.

use quorate_client::v1;
use serde::Serialize;

use crate::output::Listed;
use crate::output::enum_name;
use crate::output::table::{Column, left, right};
use crate::output::time::utc;

/// The progress of a load.
#[derive(Debug, Serialize)]
pub(crate) struct Progress {
    state: String,
    percent: u32,
    shards: u32,
    shards_served: u32,
    segments: u64,
    segments_served: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Collection {
    collection_id: u64,
    name: String,
    replicas: u32,
    partly: bool,
    since_ms: u64,
    #[serde(flatten)]
    progress: Progress,
}

#[derive(Debug, Serialize)]
pub(crate) struct Partition {
    partition_id: u64,
    name: String,
    #[serde(flatten)]
    progress: Progress,
}

/// A query node.
#[derive(Debug, Serialize)]
pub(crate) struct Node {
    worker_id: u64,
    name: String,
    address: String,
    zone: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct Replica {
    replica_id: u64,
    resource_group: String,
    nodes: Vec<Node>,
}

/// The leader of a shard in one collection replica. `replica_id` is `None` if the shard has no leader.
#[derive(Debug, Serialize)]
pub(crate) struct Leader {
    channel: String,
    replica_id: Option<u64>,
    node: Option<Node>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Segment {
    segment_id: u64,
    rows: u64,
    state: &'static str,
    node: Option<Node>,
    failure: String,
}

/// A query node's report that it leads a shard, as a watch prints it.
#[derive(Debug, Serialize)]
pub(crate) struct Leadership {
    collection_id: u64,
    replica_id: u64,
    shard: u32,
    worker_id: u64,
    epoch: u64,
    leaving: bool,
}

/// The loaded part of a collection, as a watch prints it.
#[derive(Debug, Serialize)]
pub(crate) struct Load {
    collection_id: u64,
    /// If true, all partitions except `partition_ids` are loaded, including future ones. Otherwise only those
    /// are.
    all_but: bool,
    partition_ids: Vec<u64>,
    replicas: Vec<LoadedReplica>,
    since_ms: u64,
}

#[derive(Debug, Serialize)]
struct LoadedReplica {
    replica_id: u64,
    resource_group: String,
}

impl Leadership {
    pub(crate) fn of(leadership: &v1::ShardLeadership) -> Self {
        Self {
            collection_id: leadership.collection_id,
            replica_id: leadership.replica_id,
            shard: leadership.shard,
            worker_id: leadership.worker_id,
            epoch: leadership.epoch,
            leaving: leadership.leaving,
        }
    }
}

impl Load {
    pub(crate) fn of(load: &v1::Load) -> Self {
        let replica = |replica: &v1::LoadedReplica| LoadedReplica {
            replica_id: replica.replica_id,
            resource_group: replica.resource_group.clone(),
        };
        Self {
            collection_id: load.collection_id,
            all_but: load.all_but,
            partition_ids: load.partition_ids.clone(),
            replicas: load.replicas.iter().map(replica).collect(),
            since_ms: load.since_ms,
        }
    }
}

impl Progress {
    pub(crate) fn of(progress: Option<&v1::LoadProgress>) -> Self {
        let progress = progress.copied().unwrap_or_default();
        Self {
            state: enum_name::load_state(progress.state),
            percent: progress.percent,
            shards: progress.shards,
            shards_served: progress.shards_served,
            segments: progress.segments,
            segments_served: progress.segments_served,
        }
    }

    pub(crate) fn show(&self) -> String {
        let Self {
            state,
            percent,
            shards,
            shards_served,
            segments,
            segments_served,
        } = self;
        if *shards == 0 {
            return format!("{state}\n");
        }
        format!(
            "{state}: {percent} %, {shards_served} of {shards} shards have a leader, {segments_served} of {segments} segments \
             are served\n"
        )
    }

    fn cells(&self) -> [String; 4] {
        [
            self.state.clone(),
            format!("{} %", self.percent),
            format!("{}/{}", self.shards_served, self.shards),
            format!("{}/{}", self.segments_served, self.segments),
        ]
    }
}

impl Collection {
    pub(crate) fn of(collection: &v1::LoadedCollection) -> Self {
        Self {
            collection_id: collection.collection_id,
            name: collection.name.clone(),
            replicas: collection.replicas,
            partly: collection.partly,
            since_ms: collection.since_ms,
            progress: Progress::of(collection.progress.as_ref()),
        }
    }
}

impl Listed for Collection {
    const COLUMNS: &'static [Column] = &[
        left("COLLECTION"),
        left("STATE"),
        right("LOADED"),
        right("SHARDS"),
        right("SEGMENTS"),
        right("REPLICAS"),
        left("PARTITIONS"),
        left("SINCE"),
    ];

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.name.clone()];
        cells.extend(self.progress.cells());
        let partitions = if self.partly { "some" } else { "all" };
        cells.extend([
            self.replicas.to_string(),
            partitions.to_owned(),
            utc(self.since_ms),
        ]);
        cells
    }
}

impl Partition {
    pub(crate) fn of(partition: &v1::LoadedPartition) -> Self {
        Self {
            partition_id: partition.partition_id,
            name: partition.name.clone(),
            progress: Progress::of(partition.progress.as_ref()),
        }
    }
}

impl Listed for Partition {
    const COLUMNS: &'static [Column] = &[
        left("PARTITION"),
        left("STATE"),
        right("LOADED"),
        right("SHARDS"),
        right("SEGMENTS"),
    ];

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.name.clone()];
        cells.extend(self.progress.cells());
        cells
    }
}

impl Node {
    pub(crate) fn of(node: &v1::QueryNode) -> Self {
        Self {
            worker_id: node.worker_id,
            name: node.name.clone(),
            address: node.address.clone(),
            zone: node.zone.clone(),
        }
    }
}

impl Listed for Node {
    const COLUMNS: &'static [Column] = &[left("NODE"), left("ADDRESS"), left("ZONE"), right("WORKER")];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.address.clone(),
            self.zone.clone(),
            self.worker_id.to_string(),
        ]
    }
}

impl Replica {
    pub(crate) fn of(replica: &v1::CollectionReplica) -> Self {
        Self {
            replica_id: replica.replica_id,
            resource_group: replica.resource_group.clone(),
            nodes: replica.nodes.iter().map(Node::of).collect(),
        }
    }
}

impl Listed for Replica {
    const COLUMNS: &'static [Column] = &[right("REPLICA"), left("RESOURCE GROUP"), left("NODES")];

    fn cells(&self) -> Vec<String> {
        let nodes: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        vec![
            self.replica_id.to_string(),
            self.resource_group.clone(),
            nodes.join(" "),
        ]
    }
}

impl Leader {
    /// One row for each of the shard's leaders, or a single empty row if it has none.
    pub(crate) fn of(shard: &v1::ShardLeaders) -> Vec<Self> {
        let none = Self {
            channel: shard.channel.clone(),
            replica_id: None,
            node: None,
        };
        if shard.leaders.is_empty() {
            return vec![none];
        }
        let leader = |leader: &v1::ShardLeader| Self {
            channel: shard.channel.clone(),
            replica_id: Some(leader.replica_id),
            node: leader.node.as_ref().map(Node::of),
        };
        shard.leaders.iter().map(leader).collect()
    }
}

impl Listed for Leader {
    const COLUMNS: &'static [Column] = &[left("CHANNEL"), right("REPLICA"), left("LEADER"), left("ADDRESS")];

    fn cells(&self) -> Vec<String> {
        let node = |show: fn(&Node) -> &String| {
            self.node
                .as_ref()
                .map_or_else(|| "-".to_owned(), |node| show(node).clone())
        };
        vec![
            self.channel.clone(),
            self.replica_id
                .map_or_else(|| "-".to_owned(), |id| id.to_string()),
            node(|node| &node.name),
            node(|node| &node.address),
        ]
    }
}

impl Segment {
    pub(crate) fn of(segment: &v1::LoadedSegment) -> Self {
        let state = match (segment.leaving, segment.served) {
            (true, _) => "leaving",
            (false, true) => "served",
            (false, false) if segment.node.is_some() => "loading",
            (false, false) => "waiting",
        };
        Self {
            segment_id: segment.segment_id,
            rows: segment.rows,
            state,
            node: segment.node.as_ref().map(Node::of),
            failure: segment.failure.clone(),
        }
    }
}

impl Listed for Segment {
    const COLUMNS: &'static [Column] = &[
        right("SEGMENT"),
        right("ROWS"),
        left("STATE"),
        left("NODE"),
        left("LAST FAILURE"),
    ];

    fn cells(&self) -> Vec<String> {
        let node = self.node.as_ref();
        vec![
            self.segment_id.to_string(),
            self.rows.to_string(),
            self.state.to_owned(),
            node.map_or_else(|| "-".to_owned(), |node| node.name.clone()),
            self.failure.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json_line, tabled};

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
        let view = Progress::of(Some(&progress));
        assert_eq!(
            view.show(),
            "loading: 62 %, 4 of 4 shards have a leader, 4 of 9 segments are served\n"
        );
        assert_eq!(Progress::of(None).show(), "unspecified\n");
        let collection = v1::LoadedCollection {
            collection_id: 3,
            name: "books".to_owned(),
            replicas: 2,
            progress: Some(progress),
            since_ms: 1_795_244_622_123,
            partly: true,
        };
        assert_eq!(
            tabled(&[Collection::of(&collection)]),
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
            tabled(&leaders),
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
            states.map(|segment| Segment::of(&segment).state),
            ["served", "leaving", "loading", "waiting"]
        );
    }
}

//! A cached collection, with everything that a proxy needs to route a request.

use std::collections::BTreeMap;

use quorate_api::v1;

/// An immutable view of a collection at one revision. Look the collection up again to see later changes.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct CatalogCollection {
    /// The collection's schema, shards, aliases and other metadata.
    pub collection: v1::Collection,
    /// Partition ids, by name.
    pub partitions: BTreeMap<String, u64>,
    /// Indexes, by name.
    pub indexes: BTreeMap<String, v1::IndexInfo>,
    /// The loaded partitions and their replicas; `None` if the collection is not loaded.
    pub load: Option<v1::Load>,
    /// The leaders of each shard, as `GetShardLeaders` returns them; empty if the collection is not loaded.
    pub shard_leaders: Vec<v1::ShardLeaders>,
}

impl CatalogCollection {
    /// Whether a partition is loaded or being loaded. `GetLoadState` reports the progress.
    #[must_use]
    pub fn is_loaded(&self, partition_id: u64) -> bool {
        // If `all_but` is set, `partition_ids` lists the partitions that are not loaded.
        self.load
            .as_ref()
            .is_some_and(|load| load.partition_ids.contains(&partition_id) != load.all_but)
    }

    /// Whether every shard has a leader.
    #[must_use]
    pub fn is_searchable(&self) -> bool {
        let has_leader = |shard: &v1::ShardLeaders| !shard.leaders.is_empty();
        !self.shard_leaders.is_empty() && self.shard_leaders.iter().all(has_leader)
    }
}

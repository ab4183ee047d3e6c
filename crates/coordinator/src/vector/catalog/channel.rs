//! Channels: the streams that carry a collection's writes.
//!
//! There are few physical channels, shared by all collections. Each shard has a virtual channel on one of
//! them. A new collection is given the least used physical channels, breaking ties by number, so that the
//! load is spread and the choice is deterministic. A collection uses each physical channel at most once,
//! which limits its number of shards.

use quorate_state::{Rows, Table, TableTag};
use quorate_types::limits::PHYSICAL_CHANNELS;

use crate::object_id::CollectionId;
use crate::txn::Txn;

const USE_COUNTS: Table<(), ChannelUsage> = Table::new(TableTag::ChannelUse);

/// The name of a physical channel is this prefix and its number.
const PREFIX: &str = "q-dml_";

/// A shard of a collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shard {
    /// For example `q-dml_3_446v0`: the physical channel, the collection's id, the shard's number.
    pub virtual_channel: String,
    /// For example `q-dml_3`.
    pub physical_channel: String,
}

/// How many shards use each physical channel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChannelUsage(pub(crate) [u32; PHYSICAL_CHANNELS as usize]);

impl ChannelUsage {
    /// The `shards` least used channels, least used first.
    fn least_used(&self, shards: usize) -> Vec<usize> {
        let mut channels: Vec<usize> = (0..self.0.len()).collect();
        channels.sort_by_key(|&channel| self.0[channel]);
        channels.truncate(shards);
        channels
    }

    pub(crate) fn add(&mut self, shards: &[Shard]) {
        for channel in self.channels_of(shards) {
            self.0[channel] += 1;
        }
    }

    fn remove(&mut self, shards: &[Shard]) {
        for channel in self.channels_of(shards) {
            self.0[channel] -= 1;
        }
    }

    fn channels_of(&self, shards: &[Shard]) -> Vec<usize> {
        let channels = self.0.len();
        let numbers = shards.iter().filter_map(|shard| number(&shard.physical_channel));
        numbers.filter(|&number| number < channels).collect()
    }
}

fn number(physical_channel: &str) -> Option<usize> {
    physical_channel.strip_prefix(PREFIX)?.parse().ok()
}

pub(crate) fn allocate(txn: &mut Txn<'_>, collection: CollectionId, shards: u32) -> Vec<Shard> {
    let mut used = USE_COUNTS.get(txn, ()).unwrap_or_default();
    let chosen = used.least_used(shards as usize);
    let shards: Vec<Shard> = (0..)
        .zip(chosen)
        .map(|(shard, channel): (u32, _)| Shard {
            virtual_channel: format!("{PREFIX}{channel}_{collection}v{shard}"),
            physical_channel: format!("{PREFIX}{channel}"),
        })
        .collect();
    used.add(&shards);
    USE_COUNTS.put(txn, (), &used);
    shards
}

pub(crate) fn release_channels(txn: &mut Txn<'_>, shards: &[Shard]) {
    let mut used = USE_COUNTS.get(txn, ()).unwrap_or_default();
    used.remove(shards);
    USE_COUNTS.put(txn, (), &used);
}

pub(crate) fn usage(rows: &impl Rows) -> ChannelUsage {
    USE_COUNTS.get(rows, ()).unwrap_or_default()
}

pub(crate) fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
    USE_COUNTS.decode(key, value).is_some()
}

#[cfg(test)]
mod tests {
    use quorate_state::Metadata;

    use super::*;
    use crate::txn::ObjectCounts;

    #[test]
    fn least_used_channels_are_allocated_first() {
        let state = Metadata::default();
        let mut txn = state.begin(ObjectCounts::default());
        let mut names = |id: u64, shards| -> Vec<String> {
            let shards = allocate(&mut txn, CollectionId(id), shards);
            shards.into_iter().map(|shard| shard.virtual_channel).collect()
        };
        assert_eq!(names(7, 3), ["q-dml_0_7v0", "q-dml_1_7v1", "q-dml_2_7v2"]);
        assert_eq!(names(8, 1), ["q-dml_3_8v0"]);
        let all = names(9, 16);
        assert_eq!(
            (all[0].as_str(), all[12].as_str()),
            ("q-dml_4_9v0", "q-dml_0_9v12")
        );
        assert_eq!(names(10, 1), ["q-dml_4_10v0"]);
    }

    #[test]
    fn released_channels_are_reused() {
        let state = Metadata::default();
        let mut txn = state.begin(ObjectCounts::default());
        let first = allocate(&mut txn, CollectionId(1), 2);
        allocate(&mut txn, CollectionId(2), 14);
        release_channels(&mut txn, &first);
        assert_eq!(
            allocate(&mut txn, CollectionId(3), 1)[0].physical_channel,
            "q-dml_0"
        );
        assert_eq!(usage(&txn).0[..3], [1, 0, 1]);
    }
}

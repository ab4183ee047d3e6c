//! The writes that the failover benchmark sends to Quorate in one round.
//!
//! Writes alternate between allocating an id and creating a partition. Both take one id from the cluster's
//! counter (see [`crate::checker`]). The number of partitions is limited per collection and in total, so each
//! round has its own few collections, which are dropped after the check. Once they are full, the remaining
//! writes only allocate ids.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_client::{Client, v1};
use quorate_types::limits::PARTITIONS_PER_COLLECTION_MAX;

use crate::checker::{AckedWrite, History};
use crate::open_loop::WriteTarget;
use crate::record::WriteRecords;

pub(super) const DATABASE: &str = "bench";
const ROUND_COLLECTIONS: u64 = 2;
/// Partitions that a round creates per collection. This is a little below the limit, which includes the
/// default partition.
const PARTITIONS_PER_COLLECTION: u64 = PARTITIONS_PER_COLLECTION_MAX as u64 - 96;
/// How much of the cluster-wide limit on shards times partitions one round can use.
pub(crate) const ROUND_CAPACITY: u64 = ROUND_COLLECTIONS * PARTITIONS_PER_COLLECTION_MAX as u64;

/// Names a round's collections, and maps each sequence number to a write.
#[derive(Debug, Clone)]
pub(super) struct RoundLayout {
    round: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum WriteKind {
    AllocateId,
    CreatePartition { collection: String, partition: String },
}

impl RoundLayout {
    pub(super) fn new(round: u64) -> Self {
        Self { round }
    }

    pub(super) fn collections(&self) -> impl Iterator<Item = String> {
        (0..ROUND_COLLECTIONS).map(|number| self.collection(number))
    }

    fn collection(&self, number: u64) -> String {
        format!("round_{}_{number}", self.round)
    }

    fn kind(&self, sequence: u64) -> WriteKind {
        let (index, number) = (sequence / 2, sequence / 2 / PARTITIONS_PER_COLLECTION);
        if sequence.is_multiple_of(2) || number >= ROUND_COLLECTIONS {
            return WriteKind::AllocateId;
        }
        WriteKind::CreatePartition {
            collection: self.collection(number),
            partition: format!("w{index}"),
        }
    }

    /// The name of the partition that a write creates, if any. It is unique within the round.
    fn created_partition(&self, sequence: u64) -> Option<String> {
        match self.kind(sequence) {
            WriteKind::AllocateId => None,
            WriteKind::CreatePartition {
                collection,
                partition,
            } => Some(partition_path(&collection, &partition)),
        }
    }

    /// Combines the round's writes with the ids allocated before and after them, and the partitions that the
    /// cluster lists.
    pub(super) fn history(
        &self,
        records: &WriteRecords,
        ids: (u64, u64),
        listed: Vec<(String, u64)>,
    ) -> History {
        let acked = records.acked().map(|(sequence, id)| AckedWrite {
            id,
            partition: self.created_partition(sequence),
        });
        History {
            acked: acked.collect(),
            failed: records
                .failed()
                .map(|(sequence, _)| self.created_partition(sequence))
                .collect(),
            id_before: ids.0,
            id_after: ids.1,
            listed,
        }
    }
}

pub(super) fn partition_path(collection: &str, partition: &str) -> String {
    format!("{collection}/{partition}")
}

pub(super) struct RoundWriter {
    pub(super) layout: RoundLayout,
    pub(super) client: Client,
}

impl WriteTarget for RoundWriter {
    fn write(&self, sequence: u64) -> BoxFuture<'static, Result<u64, String>> {
        let (kind, client) = (self.layout.kind(sequence), self.client.clone());
        async move {
            match kind {
                WriteKind::AllocateId => Ok(client.ids().allocate(1).await?.start),
                WriteKind::CreatePartition {
                    collection,
                    partition,
                } => {
                    let request = v1::CreatePartitionRequest {
                        request: None,
                        database: DATABASE.to_owned(),
                        collection,
                        name: partition,
                    };
                    Ok(client.root().create_partition(request).await?.partition_id)
                }
            }
        }
        .map(|result: Result<u64, quorate_client::Error>| result.map_err(|error| error.to_string()))
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn writes_alternate_until_the_collections_are_full() {
        let layout = RoundLayout::new(7);
        let partition = |collection: &str, partition: &str| WriteKind::CreatePartition {
            collection: collection.to_owned(),
            partition: partition.to_owned(),
        };
        let cases = [
            (0, WriteKind::AllocateId),
            (1, partition("round_7_0", "w0")),
            (2, WriteKind::AllocateId),
            (3, partition("round_7_0", "w1")),
            (7_999, partition("round_7_0", "w3999")),
            (8_000, WriteKind::AllocateId),
            (8_001, partition("round_7_1", "w4000")),
            (15_999, partition("round_7_1", "w7999")),
            (16_001, WriteKind::AllocateId),
        ];
        for (sequence, want) in cases {
            assert_eq!(layout.kind(sequence), want, "{sequence}");
        }
    }

    #[test]
    fn collections_stay_below_the_partition_limit() {
        let layout = RoundLayout::new(0);
        let mut partitions: BTreeMap<String, usize> = BTreeMap::new();
        for sequence in 0..100_000 {
            if let WriteKind::CreatePartition { collection, .. } = layout.kind(sequence) {
                *partitions.entry(collection).or_default() += 1;
            }
        }
        assert!(
            partitions
                .values()
                .all(|partitions| *partitions < PARTITIONS_PER_COLLECTION_MAX)
        );
        assert!(
            partitions
                .keys()
                .eq(layout.collections().collect::<Vec<_>>().iter())
        );
    }
}

//! Maps rejections to Milvus' error codes.

use super::CoordinatorRejection;
use super::catalog::{AliasConflict, NameKind};

const NO_MILVUS_CODE: u32 = 0;

impl CoordinatorRejection {
    /// The code that Milvus uses for the same error (`pkg/util/merr/errors.go`); 0 when it has none.
    pub fn milvus_code(&self) -> u32 {
        match self {
            Self::CollectionNotFound { .. } | Self::CollectionIdNotFound { .. } => 100,
            Self::CollectionLimit => 102,
            Self::CollectionNotLoaded { .. } => 101,
            Self::PartitionNotFound { .. } => 200,
            Self::ChannelNotFound { .. } => 500,
            Self::SegmentNotFound { .. } => 600,
            Self::CapacityLimit => 250,
            Self::ResourceGroupNotFound { .. } => 300,
            Self::ResourceGroupExists { .. } => 301,
            Self::ResourceGroupLimit => 302,
            Self::ReplicasTooFew { .. } | Self::ReplicaNotFound { .. } => 400,
            Self::QueryNodeNotFound { .. } => 901,
            Self::IndexNotFound { .. } => 700,
            Self::IndexExists { .. } => 702,
            Self::DatabaseNotFound { .. } => 800,
            Self::DatabaseLimit => 801,
            Self::InvalidName {
                kind: NameKind::Database,
                ..
            } => 802,
            Self::InvalidName {
                kind: NameKind::Field,
                ..
            } => 1701,
            // Milvus says "create duplicate collection with different parameters" under the same code.
            Self::InvalidName { .. }
            | Self::InvalidSchema { .. }
            | Self::InvalidParameter(_)
            | Self::InvalidIndex { .. }
            | Self::CollectionExists { .. } => 1100,
            Self::AliasNotFound { .. } => 1600,
            Self::AliasCollectionConflict { .. }
            | Self::CollectionAliasConflict {
                why: AliasConflict::NameTaken,
                ..
            } => 1601,
            Self::AliasExists { .. } => 1602,
            Self::DatabaseExists { .. }
            | Self::DatabaseNotEmpty { .. }
            | Self::DatabaseIsDefault
            | Self::CollectionAliasConflict { .. }
            | Self::PartitionLimit { .. }
            | Self::PartitionProtected { .. }
            | Self::AliasLimit { .. }
            | Self::SessionNotFound { .. }
            | Self::SessionFenced { .. }
            | Self::SessionLimit
            | Self::WorkerNotFound { .. }
            | Self::ResourceGroupNotEmpty { .. }
            | Self::ResourceGroupIsDefault
            | Self::TransferredNodeLimit
            | Self::ChannelNotAssigned { .. }
            | Self::SegmentState { .. }
            | Self::SegmentHasAllocations { .. }
            | Self::SegmentCheckpointStale { .. }
            | Self::SegmentChanged { .. }
            | Self::SegmentExists { .. }
            | Self::SegmentBinlogLimit { .. } => NO_MILVUS_CODE,
        }
    }
}

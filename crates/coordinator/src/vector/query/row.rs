//! The protobuf encoding of loaded collections, resource groups and handoffs. A handoff (stored as
//! `ArrivalRow`) records where a new segment's rows are served until a query node has loaded it.

use prost::Message;
use quorate_format::v1;
use quorate_state::{ScopedName, Value, stored_row};
use quorate_types::LogTime;

use super::handoff::Handoff;
use super::load::{Load, QueryReplica};
use super::partitions::LoadedPartitions;
use super::resource_group::{BalanceSetting, NodeTransfer, ResourceGroup};
use crate::object_id::{CollectionId, PartitionId, QueryReplicaId, SegmentId};
use crate::session::WorkerKind;

impl Value<CollectionId> for Load {
    fn encode(&self) -> Vec<u8> {
        let (ids_are_excluded, partitions) = match &self.partitions {
            LoadedPartitions::AllExcept(ids) => (true, ids),
            LoadedPartitions::Only(ids) => (false, ids),
        };
        let replica = |replica: &QueryReplica| v1::QueryReplica {
            id: replica.id.0,
            resource_group: replica.resource_group.clone(),
        };
        v1::LoadRow {
            all_but: ids_are_excluded,
            partitions: partitions.iter().map(|id| id.0).collect(),
            replicas: self.replicas.iter().map(replica).collect(),
            since_ms: self.since.0,
        }
        .encode_to_vec()
    }

    fn decode(collection: CollectionId, bytes: &[u8]) -> Option<Self> {
        let row = v1::LoadRow::decode(bytes).ok()?;
        let partitions = row.partitions.into_iter().map(PartitionId).collect();
        let replica = |replica: v1::QueryReplica| QueryReplica {
            id: QueryReplicaId(replica.id),
            resource_group: replica.resource_group,
        };
        Some(Self {
            collection,
            partitions: if row.all_but {
                LoadedPartitions::AllExcept(partitions)
            } else {
                LoadedPartitions::Only(partitions)
            },
            replicas: row.replicas.into_iter().map(replica).collect(),
            since: LogTime(row.since_ms),
        })
    }
}

stored_row! {
    Handoff <=> v1::ArrivalRow { replaced; together: outputs }
    key (CollectionId, (QueryReplicaId, SegmentId)) = _ => [];

    ResourceGroup <=> v1::ResourceGroupRow { replicas; created_at_ms: created_at }
    key String = name => [name];

    BalanceSetting <=> v1::BalanceRow { paused; since_ms: since }
    key () = () => [];

    NodeTransfer <=> v1::NodeGroupRow { resource_group }
    key ScopedName<WorkerKind> = _ => [];
}

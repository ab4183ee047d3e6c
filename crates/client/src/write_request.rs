//! The traits of writes that carry a request id, implemented for every write of the `Writes` stream.

use quorate_api::v1;

/// A `quorate.v1` write that the cluster applies at most once. Every write with a request id implements this
/// trait. The client overwrites the message's `request` field.
pub trait Numbered: prost::Message + Clone + sealed::Write {
    /// The response type.
    type Answer: Send + 'static;

    /// Extracts the response from a stream message; `None` if it belongs to another type of write.
    #[doc(hidden)]
    fn answer(answer: v1::write_response::Answer) -> Option<Self::Answer>;
}

pub(crate) mod sealed {
    use quorate_api::v1;

    /// What only this crate needs of a write.
    pub trait Write: Sized + 'static {
        /// The method's name.
        const NAME: &'static str;
        /// The write with this request id.
        fn numbered(self, id: v1::RequestId) -> Self;
        /// The write as the stream carries it.
        fn streamed(self) -> v1::write_request::Write;
    }
}

/// How a write travels by itself.
pub(crate) trait Unary: Numbered {
    /// The path of its gRPC method.
    const PATH: &'static str;
}

/// Puts a request id into a streamed write.
pub(crate) fn renumbered(write: &v1::write_request::Write, id: v1::RequestId) -> v1::write_request::Write {
    let mut write = write.clone();
    set_id(&mut write, id);
    write
}

macro_rules! writes {
    ($($request:ident -> $answer:ident, $variant:ident, $path:literal;)*) => {
        fn set_id(write: &mut v1::write_request::Write, id: v1::RequestId) {
            match write {
                $(v1::write_request::Write::$variant(write) => write.request = Some(id),)*
            }
        }

        $(
            impl Numbered for v1::$request {
                type Answer = v1::$answer;

                fn answer(answer: v1::write_response::Answer) -> Option<Self::Answer> {
                    match answer {
                        v1::write_response::Answer::$variant(answer) => Some(answer),
                        _ => None,
                    }
                }
            }

            impl sealed::Write for v1::$request {
                const NAME: &'static str = stringify!($variant);

                fn numbered(mut self, id: v1::RequestId) -> Self {
                    self.request = Some(id);
                    self
                }

                fn streamed(self) -> v1::write_request::Write {
                    v1::write_request::Write::$variant(self)
                }
            }

            impl Unary for v1::$request {
                const PATH: &'static str = concat!("/quorate.v1.", $path);
            }
        )*
    };
}

writes! {
    CreateDatabaseRequest -> CreateDatabaseResponse, CreateDatabase, "Root/CreateDatabase";
    DropDatabaseRequest -> DropDatabaseResponse, DropDatabase, "Root/DropDatabase";
    AlterDatabaseRequest -> AlterDatabaseResponse, AlterDatabase, "Root/AlterDatabase";
    CreateCollectionRequest -> CreateCollectionResponse, CreateCollection, "Root/CreateCollection";
    DropCollectionRequest -> DropCollectionResponse, DropCollection, "Root/DropCollection";
    AlterCollectionRequest -> AlterCollectionResponse, AlterCollection, "Root/AlterCollection";
    RenameCollectionRequest -> RenameCollectionResponse, RenameCollection, "Root/RenameCollection";
    CreatePartitionRequest -> CreatePartitionResponse, CreatePartition, "Root/CreatePartition";
    DropPartitionRequest -> DropPartitionResponse, DropPartition, "Root/DropPartition";
    CreateAliasRequest -> CreateAliasResponse, CreateAlias, "Root/CreateAlias";
    DropAliasRequest -> DropAliasResponse, DropAlias, "Root/DropAlias";
    AlterAliasRequest -> AlterAliasResponse, AlterAlias, "Root/AlterAlias";
    AllocIdRequest -> AllocIdResponse, AllocId, "Ids/AllocID";
    LoadCollectionRequest -> LoadCollectionResponse, LoadCollection, "Query/LoadCollection";
    ReleaseCollectionRequest -> ReleaseCollectionResponse, ReleaseCollection, "Query/ReleaseCollection";
    LoadPartitionsRequest -> LoadPartitionsResponse, LoadPartitions, "Query/LoadPartitions";
    ReleasePartitionsRequest -> ReleasePartitionsResponse, ReleasePartitions, "Query/ReleasePartitions";
    CreateResourceGroupRequest -> CreateResourceGroupResponse, CreateResourceGroup, "Query/CreateResourceGroup";
    DropResourceGroupRequest -> DropResourceGroupResponse, DropResourceGroup, "Query/DropResourceGroup";
    TransferNodeRequest -> TransferNodeResponse, TransferNode, "Query/TransferNode";
    TransferReplicaRequest -> TransferReplicaResponse, TransferReplica, "Query/TransferReplica";
    SuspendBalanceRequest -> SuspendBalanceResponse, SuspendBalance, "Query/SuspendBalance";
    ResumeBalanceRequest -> ResumeBalanceResponse, ResumeBalance, "Query/ResumeBalance";
    AssignSegmentRequest -> AssignSegmentResponse, AssignSegment, "Data/AssignSegment";
    FlushRequest -> FlushResponse, Flush, "Data/Flush";
    FlushAllRequest -> FlushAllResponse, FlushAll, "Data/FlushAll";
    SaveBinlogPathsRequest -> SaveBinlogPathsResponse, SaveBinlogPaths, "Data/SaveBinlogPaths";
    UpdateChannelCheckpointRequest -> UpdateChannelCheckpointResponse, UpdateChannelCheckpoint, "Data/UpdateChannelCheckpoint";
    CompleteCompactionRequest -> CompleteCompactionResponse, CompleteCompaction, "Data/CompleteCompaction";
    DropSegmentsRequest -> DropSegmentsResponse, DropSegments, "Data/DropSegments";
    CreateIndexRequest -> CreateIndexResponse, CreateIndex, "Index/CreateIndex";
    AlterIndexRequest -> AlterIndexResponse, AlterIndex, "Index/AlterIndex";
    DropIndexRequest -> DropIndexResponse, DropIndex, "Index/DropIndex";
}

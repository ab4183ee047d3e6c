//! The `StaleRoot` service: catalog reads from any replica.

use std::time::Duration;

use quorate_api::v1;
use quorate_types::NodeId;
use tonic::Response;

use crate::call::{CallOptions, Effect, Target};
use crate::error::Error;
use crate::handle::Handle;

/// The `StaleRoot` service: catalog reads from any replica. A response reflects a state that the cluster once
/// had, identified by its [`v1::ReadPosition`]. Consecutive reads may go to different replicas, so a later
/// read may see an older state. Use [`crate::Root`] for the latest state.
#[derive(Debug, Clone)]
pub struct StaleRoot {
    handle: Handle,
    target: Target,
}

/// The response to a stale read, and its age.
#[derive(Debug, Clone, PartialEq)]
pub struct Stale<T> {
    /// The response.
    pub answer: T,
    /// The time since the replica last heard from the leader; zero on the leader. It bounds the staleness
    /// while the network is healthy. `None` if the replica does not report it.
    pub leader_contact: Option<Duration>,
}

macro_rules! reads {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $answer:ident, $name:literal;)*) => {
        impl StaleRoot {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`Error`].
                pub async fn $method(&self, request: v1::$request) -> Result<Stale<v1::$answer>, Error> {
                    self.read(concat!("/quorate.v1.StaleRoot/", $name), request).await
                }
            )*
        }
    };
}

reads! {
    /// One database.
    describe_database(DescribeDatabaseRequest) -> DescribeDatabaseResponse, "DescribeDatabase";
    /// Whether a database exists.
    has_database(HasDatabaseRequest) -> HasDatabaseResponse, "HasDatabase";
    /// One page of the databases.
    list_databases(ListDatabasesRequest) -> ListDatabasesResponse, "ListDatabases";
    /// One collection, by name, alias or id.
    describe_collection(DescribeCollectionRequest) -> DescribeCollectionResponse, "DescribeCollection";
    /// Whether a collection of that name or alias exists.
    has_collection(HasCollectionRequest) -> HasCollectionResponse, "HasCollection";
    /// One page of a database's collections.
    list_collections(ListCollectionsRequest) -> ListCollectionsResponse, "ListCollections";
    /// One partition.
    describe_partition(DescribePartitionRequest) -> DescribePartitionResponse, "DescribePartition";
    /// Whether a partition exists.
    has_partition(HasPartitionRequest) -> HasPartitionResponse, "HasPartition";
    /// One page of a collection's partitions.
    list_partitions(ListPartitionsRequest) -> ListPartitionsResponse, "ListPartitions";
    /// One alias.
    describe_alias(DescribeAliasRequest) -> DescribeAliasResponse, "DescribeAlias";
    /// Whether an alias exists.
    has_alias(HasAliasRequest) -> HasAliasResponse, "HasAlias";
    /// One page of the aliases.
    list_aliases(ListAliasesRequest) -> ListAliasesResponse, "ListAliases";
}

impl StaleRoot {
    pub(crate) fn new(handle: Handle) -> Self {
        let target = Target::Any;
        Self { handle, target }
    }

    /// Returns a handle that reads from this replica only.
    #[must_use]
    pub fn at(&self, node: NodeId) -> Self {
        Self {
            handle: self.handle.clone(),
            target: Target::Node(node),
        }
    }

    async fn read<Q, A>(&self, path: &'static str, message: Q) -> Result<Stale<A>, Error>
    where
        Q: prost::Message,
        A: prost::Message + Default + 'static,
    {
        let options = CallOptions::new(path, self.target, Effect::None, self.handle.call_timeout());
        let answer: Response<A> = self.handle.core().caller.call(options, &message).await?;
        let contact = answer.metadata().get("quorate-leader-contact-ms");
        let leader_contact_ms = contact.and_then(|ms| ms.to_str().ok()?.parse().ok());
        Ok(Stale {
            leader_contact: leader_contact_ms.map(Duration::from_millis),
            answer: answer.into_inner(),
        })
    }
}

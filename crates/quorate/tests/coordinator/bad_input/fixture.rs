//! Creates the objects that the bad-input tests refer to, so that not every request fails as "not found".

use quorate_api::v1;
use quorate_coordinator::CollectionId;

use super::string;
use crate::cluster::{Cluster, WAIT, collection, database};
use crate::sessions::{SessionStream, new_session};

/// The default database has two collections. `books` has the alias `novels`, an index on `vector` and a
/// growing segment, and is loaded in the resource group `rg`; `papers` is empty. The database `db` has the
/// collection `inner`.
pub(super) struct Fixture {
    /// The node id of the cluster's only replica.
    pub(super) node: u64,
    /// The id of `books`.
    pub(super) books: u64,
    pub(super) growing_segment: u64,
    /// The id of the loaded replica of `books`.
    pub(super) replica: u64,
    /// The session of `d1`, which consumes all channels.
    pub(super) data_node: v1::SessionOpened,
    /// The session of `q1`.
    pub(super) query_node: v1::SessionOpened,
    /// Keeps both sessions open.
    _streams: [SessionStream; 2],
}

impl Fixture {
    pub(super) async fn new(cluster: &Cluster) -> Self {
        cluster.wait_until_idle().await;
        let client = cluster.client();
        let (root, query) = (client.root(), client.query());
        root.create_database(database("db")).await.unwrap();
        let inner = v1::CreateCollectionRequest {
            database: string("db"),
            ..collection("inner")
        };
        root.create_collection(inner).await.unwrap();
        root.create_collection(collection("papers")).await.unwrap();
        let books = root.create_collection(collection("books")).await.unwrap();
        let books = books.collection_id;
        let alias = v1::CreateAliasRequest {
            collection: string("books"),
            alias: string("novels"),
            ..Default::default()
        };
        root.create_alias(alias).await.unwrap();
        let index = v1::CreateIndexRequest {
            collection: string("books"),
            field: string("vector"),
            index_type: string("HNSW"),
            ..Default::default()
        };
        client.indexes().create_index(index).await.unwrap();
        let group = v1::CreateResourceGroupRequest {
            name: string("rg"),
            request: None,
        };
        query.create_resource_group(group).await.unwrap();
        let load = v1::LoadCollectionRequest {
            collection: string("books"),
            resource_groups: vec![string("rg")],
            ..Default::default()
        };
        query.load_collection(load).await.unwrap();
        let loaded = v1::GetReplicasRequest {
            collection: string("books"),
            ..Default::default()
        };
        let replicas = query.get_replicas(loaded).await.unwrap().replicas;

        let partition = v1::DescribePartitionRequest {
            collection: string("books"),
            name: string("_default"),
            ..Default::default()
        };
        let partition = root.describe_partition(partition).await.unwrap().partition;
        let wanted = v1::WantedRows {
            collection_id: books,
            partition_id: partition.unwrap().id,
            shard: 0,
            rows: 10,
        };
        let allocation = v1::AssignSegmentRequest {
            wanted: vec![wanted],
            request: None,
        };
        let assigned = client.data().assign_segment(allocation).await.unwrap().assigned;

        let mut consumer = new_session("d1");
        consumer.worker.as_mut().unwrap().kind = v1::WorkerKind::DataNode.into();
        consumer.takes_work = Some(v1::TakeWork { revision: 0 });
        let mut streams = [
            SessionStream::open(cluster, 0, consumer).await,
            SessionStream::open(cluster, 0, new_session("q1")).await,
        ];
        let data_node = streams[0].expect_opened().await;
        let query_node = streams[1].expect_opened().await;
        WAIT.until("the data node is given the channel", || async {
            let image = cluster.replica(0).read_stale().ok()?.image;
            image.channel(CollectionId(books), 0).ok()?.worker
        })
        .await;
        client.close().await;
        Self {
            node: cluster.node_id(0),
            books,
            growing_segment: assigned[0].segment_id,
            replica: replicas[0].replica_id,
            data_node,
            query_node,
            _streams: streams,
        }
    }
}

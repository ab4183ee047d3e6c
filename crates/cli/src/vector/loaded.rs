//! `quorate loaded`: shows loaded collections, their progress, and the query nodes that serve them.
//!
//! Reads are linearizable. In this file, a replica is an in-memory copy of a collection, as in Milvus, and
//! not a Raft member.

mod view;

use quorate_client::{Client, v1};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::Output;
use crate::vector::selector::{CollectionArgument, DatabaseFlag};

pub(crate) use view::{Load, QueryNode, ShardLeadershipView};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the loaded collections of a database
    #[command(after_help = "Example: quorate loaded list --database library")]
    List {
        #[command(flatten)]
        in_database: DatabaseFlag,
    },
    /// Show the load progress of a collection or of some of its partitions
    #[command(
        after_help = "Example: quorate loaded state books --partition y2026 --output json | jq .percent"
    )]
    State {
        #[command(flatten)]
        selector: CollectionArgument,
        /// Only this partition; repeatable
        #[arg(long = "partition", value_name = "NAME")]
        partitions: Vec<String>,
    },
    /// List the loaded partitions of a collection
    #[command(after_help = "Example: quorate loaded partitions books")]
    Partitions {
        #[command(flatten)]
        selector: CollectionArgument,
    },
    /// List the replicas of a collection and their query nodes
    #[command(after_help = "Example: quorate loaded replicas books")]
    Replicas {
        #[command(flatten)]
        selector: CollectionArgument,
    },
    /// List the shard leaders, which receive search requests
    #[command(after_help = "Example: quorate loaded leaders books")]
    Leaders {
        #[command(flatten)]
        selector: CollectionArgument,
    },
    /// List the segments of a collection replica and their query nodes
    #[command(after_help = "Example: quorate loaded segments books --replica 41")]
    Segments {
        #[command(flatten)]
        selector: CollectionArgument,
        /// Replica id, as shown by `quorate loaded replicas`
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
        replica: u64,
    },
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let command = arguments.command;
    let run = async |client: &Client, output: &Output| show(command, client, output).await;
    arguments.connection.run(run).await
}

async fn show(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let query = client.query();
    match command {
        Command::List { in_database } => {
            let rows = query.show_load_collections_all(v1::ShowLoadCollectionsRequest {
                database: in_database.database,
                page: None,
            });
            output.print_stream(rows, view::Collection::of).await
        }
        Command::State { selector, partitions } => {
            let response = query
                .get_load_state(v1::GetLoadStateRequest {
                    database: selector.database,
                    collection: selector.collection,
                    partitions,
                })
                .await?;
            let progress = view::Progress::of(&response.progress.unwrap_or_default());
            output.print(&progress, || progress.show())
        }
        Command::Partitions { selector } => {
            let rows = query.show_load_partitions_all(v1::ShowLoadPartitionsRequest {
                database: selector.database,
                collection: selector.collection,
                page: None,
            });
            output.print_stream(rows, view::Partition::of).await
        }
        Command::Replicas { selector } => {
            let request = v1::GetReplicasRequest {
                database: selector.database,
                collection: selector.collection,
            };
            let response = query.get_replicas(request).await?;
            let rows: Vec<_> = response.replicas.iter().map(view::Replica::of).collect();
            output.print_rows(&rows)
        }
        Command::Leaders { selector } => {
            let request = v1::GetShardLeadersRequest {
                database: selector.database,
                collection: selector.collection,
            };
            let response = query.get_shard_leaders(request).await?;
            let rows: Vec<_> = response.shards.iter().flat_map(view::Leader::of).collect();
            output.print_rows(&rows)
        }
        Command::Segments { selector, replica } => {
            let rows = query.list_loaded_segments_all(v1::ListLoadedSegmentsRequest {
                database: selector.database,
                collection: selector.collection,
                replica_id: replica,
                page: None,
            });
            output.print_stream(rows, view::LoadedSegment::of).await
        }
    }
}

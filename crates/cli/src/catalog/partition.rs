//! `quorate catalog partition`: creates, drops and shows the partitions of a collection.

use quorate_client::{Client, v1};

use super::read::{Freshness, Paged, pages};
use super::view;
use crate::exit::Failure;
use crate::output::Output;
use crate::selector::CollectionFlag;
use crate::write_result::{print_created, print_dropped};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create a partition in a collection that has no partition key
    #[command(after_help = "Example: quorate catalog partition create y2026 --collection books")]
    Create {
        /// Partition name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
    },
    /// Drop a partition
    #[command(after_help = "Example: quorate catalog partition drop y2026 --collection books")]
    Drop {
        /// Partition name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
    },
    /// Show one partition
    #[command(after_help = "Example: quorate catalog partition describe y2026 --collection books")]
    Describe {
        /// Partition name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
        #[command(flatten)]
        freshness: Freshness,
    },
    /// Check whether a partition exists; prints true or false
    #[command(after_help = "Example: quorate catalog partition has y2026 --collection books")]
    Has {
        /// Partition name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
        #[command(flatten)]
        freshness: Freshness,
    },
    /// List the partitions of a collection
    #[command(after_help = "Example: quorate catalog partition list --collection books")]
    List {
        #[command(flatten)]
        selector: CollectionFlag,
        #[command(flatten)]
        freshness: Freshness,
    },
}

pub(super) async fn run(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let root = client.root();
    match command {
        Command::Create { name, selector } => {
            let request = v1::CreatePartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name: name.clone(),
                ..Default::default()
            };
            let partition_id = root.create_partition(request).await?.partition_id;
            print_created(output, "partition", &name, "partition_id", partition_id)
        }
        Command::Drop { name, selector } => {
            let request = v1::DropPartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name: name.clone(),
                ..Default::default()
            };
            let existed = root.drop_partition(request).await?.existed;
            print_dropped(output, "partition", &name, existed)
        }
        Command::Describe {
            name,
            selector,
            freshness,
        } => {
            let request = v1::DescribePartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name,
            };
            let (response, position) = freshness.source(client).describe_partition(request).await?;
            let partition = response.partition.unwrap_or_default();
            position.print(output, view::Partition::of(&partition), || {
                view::describe_partition(&partition)
            })
        }
        Command::Has {
            name,
            selector,
            freshness,
        } => {
            let request = v1::HasPartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name,
            };
            let (response, position) = freshness.source(client).has_partition(request).await?;
            position.print_existence(output, response.exists)
        }
        Command::List { selector, freshness } => {
            let source = freshness.source(client);
            let rows = pages(|page| {
                let source = source.clone();
                let request = v1::ListPartitionsRequest {
                    database: selector.database.clone(),
                    collection: selector.collection.clone(),
                    page: Some(page),
                };
                async move {
                    let (response, position) = source.list_partitions(request).await?;
                    Ok(Paged {
                        rows: response.partitions,
                        next_token: response.next_token,
                        position,
                    })
                }
            });
            output.listing(rows, view::Partition::of).await
        }
    }
}

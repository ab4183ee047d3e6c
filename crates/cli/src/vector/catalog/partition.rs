//! `quorate catalog partition`: creates, drops and shows the partitions of a collection.

use quorate_client::{Client, v1};

use super::read::{ListingPage, StaleFlag, paginate};
use super::view;
use crate::exit::Failure;
use crate::output::Output;
use crate::vector::selector::CollectionFlag;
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
        stale_flag: StaleFlag,
    },
    /// Check whether a partition exists; prints true or false
    #[command(after_help = "Example: quorate catalog partition has y2026 --collection books")]
    Has {
        /// Partition name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
    /// List the partitions of a collection
    #[command(after_help = "Example: quorate catalog partition list --collection books")]
    List {
        #[command(flatten)]
        selector: CollectionFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
}

pub(super) async fn run(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let root_coord = client.root();
    match command {
        Command::Create { name, selector } => {
            let request = v1::CreatePartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name: name.clone(),
                ..Default::default()
            };
            let partition_id = root_coord.create_partition(request).await?.partition_id;
            print_created(output, "partition", &name, "partition_id", partition_id)
        }
        Command::Drop { name, selector } => {
            let request = v1::DropPartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name: name.clone(),
                ..Default::default()
            };
            let existed = root_coord.drop_partition(request).await?.existed;
            print_dropped(output, "partition", &name, existed)
        }
        Command::Describe {
            name,
            selector,
            stale_flag,
        } => {
            let request = v1::DescribePartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name,
            };
            let (response, read_info) = stale_flag.reader(client).describe_partition(request).await?;
            let partition = response.partition.unwrap_or_default();
            read_info.print_result(output, view::Partition::of(&partition), || {
                view::describe_partition(&partition)
            })
        }
        Command::Has {
            name,
            selector,
            stale_flag,
        } => {
            let request = v1::HasPartitionRequest {
                database: selector.database,
                collection: selector.collection,
                name,
            };
            let (response, read_info) = stale_flag.reader(client).has_partition(request).await?;
            read_info.print_existence(output, response.exists)
        }
        Command::List { selector, stale_flag } => {
            let reader = stale_flag.reader(client);
            let rows = paginate(|page| {
                let reader = reader.clone();
                let request = v1::ListPartitionsRequest {
                    database: selector.database.clone(),
                    collection: selector.collection.clone(),
                    page: Some(page),
                };
                async move {
                    let (response, read_info) = reader.list_partitions(request).await?;
                    Ok(ListingPage {
                        rows: response.partitions,
                        next_token: response.next_token,
                        read_info,
                    })
                }
            });
            output.print_stream(rows, view::Partition::of).await
        }
    }
}

//! `quorate catalog partition`.

use quorate_client::{Client, v1};
use serde::Serialize;

use super::read::{Freshness, Paged, Position, Read, note_staleness, pages, print_existence};
use super::{Dropped, InDatabase, sentence, view};
use crate::exit::Failure;
use crate::output::Output;

/// Subcommands of `quorate catalog partition`.
#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create a partition in a collection that has no partition key
    #[command(after_help = "Example: quorate catalog partition create y2026 --collection books")]
    Create {
        /// Partition name
        name: String,
        #[command(flatten)]
        of: Of,
    },
    /// Drop a partition
    #[command(after_help = "Example: quorate catalog partition drop y2026 --collection books")]
    Drop {
        /// Partition name
        name: String,
        #[command(flatten)]
        of: Of,
    },
    /// Show one partition
    #[command(after_help = "Example: quorate catalog partition describe y2026 --collection books")]
    Describe {
        /// Partition name
        name: String,
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        freshness: Freshness,
    },
    /// Check whether a partition exists; prints true or false
    #[command(after_help = "Example: quorate catalog partition has y2026 --collection books")]
    Has {
        /// Partition name
        name: String,
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        freshness: Freshness,
    },
    /// List the partitions of a collection
    #[command(after_help = "Example: quorate catalog partition list --collection books")]
    List {
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        freshness: Freshness,
    },
}

/// Whose partitions.
#[derive(Debug, clap::Args)]
pub(super) struct Of {
    /// The collection, by name or alias
    #[arg(long, value_name = "NAME")]
    collection: String,
    #[command(flatten)]
    within: InDatabase,
}

#[derive(Serialize)]
struct Created {
    partition_id: u64,
}

/// Runs one command.
pub(super) async fn run(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let root = client.root();
    match command {
        Command::Create { name, of } => {
            let request = v1::CreatePartitionRequest {
                database: of.within.database,
                collection: of.collection,
                name: name.clone(),
                ..Default::default()
            };
            let partition_id = root.create_partition(request).await?.partition_id;
            output.result(&Created { partition_id }, || {
                sentence("partition", &name, &format!("was created with id {partition_id}"))
            })
        }
        Command::Drop { name, of } => {
            let request = v1::DropPartitionRequest {
                database: of.within.database,
                collection: of.collection,
                name: name.clone(),
                ..Default::default()
            };
            let existed = root.drop_partition(request).await?.existed;
            let dropped = Dropped { existed };
            output.result(&dropped, || dropped.show("partition", &name))
        }
        Command::Describe { name, of, freshness } => {
            let request = v1::DescribePartitionRequest {
                database: of.within.database,
                collection: of.collection,
                name,
            };
            let (response, contact) = freshness.source(client).describe_partition(request).await?;
            let partition = response.partition.unwrap_or_default();
            let read = Read {
                view: view::Partition::of(&partition),
                read: Position::of(response.position, contact),
            };
            output.result(&read, || view::describe_partition(&partition))?;
            note_staleness(response.position, contact);
            Ok(())
        }
        Command::Has { name, of, freshness } => {
            let request = v1::HasPartitionRequest {
                database: of.within.database,
                collection: of.collection,
                name,
            };
            let (response, contact) = freshness.source(client).has_partition(request).await?;
            print_existence(response.exists, response.position, contact, output)
        }
        Command::List { of, freshness } => {
            let source = freshness.source(client);
            let rows = pages(|page| {
                let (source, first) = (source.clone(), page.token.is_empty());
                let request = v1::ListPartitionsRequest {
                    database: of.within.database.clone(),
                    collection: of.collection.clone(),
                    page: Some(page),
                };
                async move {
                    let (response, contact) = source.list_partitions(request).await?;
                    if first {
                        note_staleness(response.position, contact);
                    }
                    Ok(Paged {
                        rows: response.partitions,
                        next_token: response.next_token,
                    })
                }
            });
            output.listing(rows, view::Partition::of).await
        }
    }
}

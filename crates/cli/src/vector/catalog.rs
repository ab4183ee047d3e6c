//! `quorate catalog`: manages databases, collections, partitions and aliases.
//!
//! Each command sends one request, or one per page of a listing. A write is applied at most once. The cluster
//! validates the requests.

mod alias;
mod collection;
mod database;
mod partition;
pub(crate) mod property;
mod read;
mod schema;
pub(crate) mod view;

use quorate_client::Client;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate catalog database create library
  quorate catalog collection create books --database library --field id:int64,primary --field vec:float_vector,dim=128
  quorate catalog collection list --database library --output json
  quorate catalog alias create latest --collection books --database library")]
pub(crate) struct Catalog {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Manage databases, which group collections
    #[command(subcommand)]
    Database(database::Command),
    /// Manage collections and their schemas
    #[command(subcommand)]
    Collection(collection::Command),
    /// Manage the partitions of a collection
    #[command(subcommand)]
    Partition(partition::Command),
    /// Manage aliases, which are alternative names for collections
    #[command(subcommand)]
    Alias(alias::Command),
}

pub(crate) async fn run(catalog: Catalog) -> Result<(), Failure> {
    let run = async |client: &Client, output: &Output| match catalog.command {
        Command::Database(command) => database::run(command, client, output).await,
        Command::Collection(command) => collection::run(command, client, output).await,
        Command::Partition(command) => partition::run(command, client, output).await,
        Command::Alias(command) => alias::run(command, client, output).await,
    };
    catalog.connection.run(run).await
}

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

use crate::connect::Connection;
use crate::exit::Failure;
use crate::output::Output;

/// Arguments of `quorate catalog`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate catalog database create library
  quorate catalog collection create books --database library --field id:int64,primary --field vec:float_vector,dim=128
  quorate catalog collection list --database library --output json
  quorate catalog alias create latest --collection books --database library")]
pub(crate) struct Catalog {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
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

/// Where a collection is looked for.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct InDatabase {
    /// Database name
    #[arg(long = "database", value_name = "NAME", default_value = "default")]
    pub(crate) database: String,
}

/// Runs one command.
pub(crate) async fn run(catalog: Catalog) -> Result<(), Failure> {
    let run = async |client: &Client, output: &Output| match catalog.what {
        What::Database(command) => database::run(command, client, output).await,
        What::Collection(command) => collection::run(command, client, output).await,
        What::Partition(command) => partition::run(command, client, output).await,
        What::Alias(command) => alias::run(command, client, output).await,
    };
    catalog.connection.run(run).await
}

/// The JSON output of a write that has no result.
#[derive(serde::Serialize)]
pub(crate) struct Done {}

/// The JSON output of a drop.
#[derive(serde::Serialize)]
pub(crate) struct Dropped {
    pub(crate) existed: bool,
}

impl Dropped {
    pub(crate) fn show(&self, what: &str, name: &str) -> String {
        let name = crate::output::text::plain(name);
        if self.existed {
            format!("{what} {name} was dropped\n")
        } else {
            format!("{what} {name} does not exist\n")
        }
    }
}

/// The line `{what} {name} {rest}`, with control characters escaped.
pub(crate) fn sentence(what: &str, name: &str, rest: &str) -> String {
    format!(
        "{}\n",
        crate::output::text::plain(&format!("{what} {name} {rest}"))
    )
}

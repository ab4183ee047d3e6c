//! `quorate catalog database`: creates, changes, drops and shows databases.

use quorate_client::{Client, v1};

use super::property::{self, Property, to_map};
use super::read::{ListingPage, StaleFlag, paginate};
use super::view;
use crate::exit::Failure;
use crate::output::Output;
use crate::write_result::{print_created, print_done, print_dropped};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create a database
    #[command(after_help = "Example: quorate catalog database create library --property owner=me")]
    Create {
        /// Database name
        name: String,
        /// Initial property; repeatable
        #[arg(long = "property", value_name = "KEY=VALUE", value_parser = property::parse)]
        properties: Vec<Property>,
    },
    /// Drop a database; fails if it still has collections
    #[command(after_help = "Example: quorate catalog database drop library")]
    Drop {
        /// Database name
        name: String,
    },
    /// Set and remove properties of a database
    #[command(after_help = "Example: quorate catalog database alter library --set owner=you --remove note")]
    Alter {
        /// Database name
        name: String,
        /// A property to set; repeatable
        #[arg(long, value_name = "KEY=VALUE", value_parser = property::parse, required_unless_present = "remove")]
        set: Vec<Property>,
        /// A property to remove; repeatable
        #[arg(long, value_name = "KEY")]
        remove: Vec<String>,
    },
    /// Show one database
    #[command(after_help = "Example: quorate catalog database describe library")]
    Describe {
        /// Database name
        name: String,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
    /// Check whether a database exists; prints true or false
    #[command(after_help = "Example: quorate catalog database has library")]
    Has {
        /// Database name
        name: String,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
    /// List all databases
    #[command(after_help = "Example: quorate catalog database list --output json")]
    List {
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
}

pub(super) async fn run(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let root_coord = client.root();
    match command {
        Command::Create { name, properties } => {
            let properties = to_map("--property", properties)?;
            let request = v1::CreateDatabaseRequest {
                name: name.clone(),
                properties,
                ..Default::default()
            };
            let database_id = root_coord.create_database(request).await?.database_id;
            print_created(output, "database", &name, "database_id", database_id)
        }
        Command::Drop { name } => {
            let request = v1::DropDatabaseRequest {
                name: name.clone(),
                ..Default::default()
            };
            let existed = root_coord.drop_database(request).await?.existed;
            print_dropped(output, "database", &name, existed)
        }
        Command::Alter { name, set, remove } => {
            let request = v1::AlterDatabaseRequest {
                name: name.clone(),
                set: to_map("--set", set)?,
                remove,
                ..Default::default()
            };
            root_coord.alter_database(request).await?;
            print_done(output, "database", &name, "was altered")
        }
        Command::Describe { name, stale_flag } => {
            let request = v1::DescribeDatabaseRequest { name };
            let (response, read_info) = stale_flag.reader(client).describe_database(request).await?;
            let database = response.database.unwrap_or_default();
            read_info.print_result(output, view::Database::of(&database), || {
                view::describe_database(&database)
            })
        }
        Command::Has { name, stale_flag } => {
            let request = v1::HasDatabaseRequest { name };
            let (response, read_info) = stale_flag.reader(client).has_database(request).await?;
            read_info.print_existence(output, response.exists)
        }
        Command::List { stale_flag } => {
            let reader = stale_flag.reader(client);
            let rows = paginate(|page| {
                let reader = reader.clone();
                async move {
                    let request = v1::ListDatabasesRequest { page: Some(page) };
                    let (response, read_info) = reader.list_databases(request).await?;
                    Ok(ListingPage {
                        rows: response.databases,
                        next_token: response.next_token,
                        read_info,
                    })
                }
            });
            output.print_stream(rows, view::Database::of).await
        }
    }
}

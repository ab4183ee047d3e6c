//! `quorate catalog alias`: creates, changes, drops and shows the aliases of collections.

use quorate_client::{Client, v1};

use super::read::{ListingPage, StaleFlag, paginate};
use super::view;
use crate::exit::Failure;
use crate::output::Output;
use crate::vector::selector::DatabaseFlag;
use crate::write_result::{print_done, print_dropped};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create an alias of a collection
    #[command(after_help = "Example: quorate catalog alias create latest --collection books")]
    Create {
        /// Alias name
        name: String,
        /// Collection that the alias points to
        #[arg(long, value_name = "NAME")]
        collection: String,
        #[command(flatten)]
        scope: DatabaseFlag,
    },
    /// Drop an alias; the collection is not affected
    #[command(after_help = "Example: quorate catalog alias drop latest")]
    Drop {
        /// Alias name
        name: String,
        #[command(flatten)]
        scope: DatabaseFlag,
    },
    /// Point an alias at another collection
    #[command(after_help = "Example: quorate catalog alias alter latest --collection books2")]
    Alter {
        /// Alias name
        name: String,
        /// New collection for the alias to point to
        #[arg(long, value_name = "NAME")]
        collection: String,
        #[command(flatten)]
        scope: DatabaseFlag,
    },
    /// Show one alias
    #[command(after_help = "Example: quorate catalog alias describe latest")]
    Describe {
        /// Alias name
        name: String,
        #[command(flatten)]
        scope: DatabaseFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
    /// Check whether an alias exists; prints true or false
    #[command(after_help = "Example: quorate catalog alias has latest")]
    Has {
        /// Alias name
        name: String,
        #[command(flatten)]
        scope: DatabaseFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
    /// List the aliases of a collection or of a whole database
    #[command(after_help = "Example: quorate catalog alias list --collection books")]
    List {
        /// Only the aliases of this collection
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        collection: String,
        #[command(flatten)]
        scope: DatabaseFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
}

pub(super) async fn run(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let root_coord = client.root();
    match command {
        Command::Create {
            name,
            collection,
            scope,
        } => {
            let outcome = format!("points to collection {collection}");
            let request = v1::CreateAliasRequest {
                database: scope.database,
                collection,
                alias: name.clone(),
                ..Default::default()
            };
            root_coord.create_alias(request).await?;
            print_done(output, "alias", &name, &outcome)
        }
        Command::Drop { name, scope } => {
            let request = v1::DropAliasRequest {
                database: scope.database,
                alias: name.clone(),
                ..Default::default()
            };
            let existed = root_coord.drop_alias(request).await?.existed;
            print_dropped(output, "alias", &name, existed)
        }
        Command::Alter {
            name,
            collection,
            scope,
        } => {
            let outcome = format!("now points to collection {collection}");
            let request = v1::AlterAliasRequest {
                database: scope.database,
                collection,
                alias: name.clone(),
                ..Default::default()
            };
            root_coord.alter_alias(request).await?;
            print_done(output, "alias", &name, &outcome)
        }
        Command::Describe {
            name,
            scope,
            stale_flag,
        } => {
            let request = v1::DescribeAliasRequest {
                database: scope.database,
                alias: name,
            };
            let (response, read_info) = stale_flag.reader(client).describe_alias(request).await?;
            let alias = response.alias.unwrap_or_default();
            read_info.print_result(output, view::Alias::of(&alias), || view::describe_alias(&alias))
        }
        Command::Has {
            name,
            scope,
            stale_flag,
        } => {
            let request = v1::HasAliasRequest {
                database: scope.database,
                alias: name,
            };
            let (response, read_info) = stale_flag.reader(client).has_alias(request).await?;
            read_info.print_existence(output, response.exists)
        }
        Command::List {
            collection,
            scope,
            stale_flag,
        } => {
            let reader = stale_flag.reader(client);
            let rows = paginate(|page| {
                let reader = reader.clone();
                let request = v1::ListAliasesRequest {
                    database: scope.database.clone(),
                    collection: collection.clone(),
                    page: Some(page),
                };
                async move {
                    let (response, read_info) = reader.list_aliases(request).await?;
                    Ok(ListingPage {
                        rows: response.aliases,
                        next_token: response.next_token,
                        read_info,
                    })
                }
            });
            output.print_stream(rows, view::Alias::of).await
        }
    }
}

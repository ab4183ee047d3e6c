//! `quorate catalog alias`: creates, changes, drops and shows the aliases of collections.

use quorate_client::{Client, v1};

use super::read::{Freshness, Paged, pages};
use super::view;
use crate::exit::Failure;
use crate::output::Output;
use crate::selector::InDatabase;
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
        within: InDatabase,
    },
    /// Drop an alias; the collection is not affected
    #[command(after_help = "Example: quorate catalog alias drop latest")]
    Drop {
        /// Alias name
        name: String,
        #[command(flatten)]
        within: InDatabase,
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
        within: InDatabase,
    },
    /// Show one alias
    #[command(after_help = "Example: quorate catalog alias describe latest")]
    Describe {
        /// Alias name
        name: String,
        #[command(flatten)]
        within: InDatabase,
        #[command(flatten)]
        freshness: Freshness,
    },
    /// Check whether an alias exists; prints true or false
    #[command(after_help = "Example: quorate catalog alias has latest")]
    Has {
        /// Alias name
        name: String,
        #[command(flatten)]
        within: InDatabase,
        #[command(flatten)]
        freshness: Freshness,
    },
    /// List the aliases of a collection or of a whole database
    #[command(after_help = "Example: quorate catalog alias list --collection books")]
    List {
        /// Only the aliases of this collection
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        collection: String,
        #[command(flatten)]
        within: InDatabase,
        #[command(flatten)]
        freshness: Freshness,
    },
}

pub(super) async fn run(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let root = client.root();
    match command {
        Command::Create {
            name,
            collection,
            within,
        } => {
            let done = format!("points to collection {collection}");
            let request = v1::CreateAliasRequest {
                database: within.database,
                collection,
                alias: name.clone(),
                ..Default::default()
            };
            root.create_alias(request).await?;
            print_done(output, "alias", &name, &done)
        }
        Command::Drop { name, within } => {
            let request = v1::DropAliasRequest {
                database: within.database,
                alias: name.clone(),
                ..Default::default()
            };
            let existed = root.drop_alias(request).await?.existed;
            print_dropped(output, "alias", &name, existed)
        }
        Command::Alter {
            name,
            collection,
            within,
        } => {
            let done = format!("now points to collection {collection}");
            let request = v1::AlterAliasRequest {
                database: within.database,
                collection,
                alias: name.clone(),
                ..Default::default()
            };
            root.alter_alias(request).await?;
            print_done(output, "alias", &name, &done)
        }
        Command::Describe {
            name,
            within,
            freshness,
        } => {
            let request = v1::DescribeAliasRequest {
                database: within.database,
                alias: name,
            };
            let (response, position) = freshness.source(client).describe_alias(request).await?;
            let alias = response.alias.unwrap_or_default();
            position.print(output, view::Alias::of(&alias), || view::describe_alias(&alias))
        }
        Command::Has {
            name,
            within,
            freshness,
        } => {
            let request = v1::HasAliasRequest {
                database: within.database,
                alias: name,
            };
            let (response, position) = freshness.source(client).has_alias(request).await?;
            position.print_existence(output, response.exists)
        }
        Command::List {
            collection,
            within,
            freshness,
        } => {
            let source = freshness.source(client);
            let rows = pages(|page| {
                let source = source.clone();
                let request = v1::ListAliasesRequest {
                    database: within.database.clone(),
                    collection: collection.clone(),
                    page: Some(page),
                };
                async move {
                    let (response, position) = source.list_aliases(request).await?;
                    Ok(Paged {
                        rows: response.aliases,
                        next_token: response.next_token,
                        position,
                    })
                }
            });
            output.listing(rows, view::Alias::of).await
        }
    }
}

//! `quorate catalog collection`: creates, changes, drops and shows collections.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, v1};
use serde::Serialize;

use super::property::{self, Property, to_map};
use super::read::{ListingPage, StaleFlag, paginate};
use super::{schema, view};
use crate::exit::Failure;
use crate::output::Output;
use crate::vector::selector::DatabaseFlag;
use crate::write_result::{outcome_line, print_done, print_dropped};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create a collection
    Create(Create),
    /// Drop a collection (by name; an alias is not accepted)
    #[command(after_help = "Example: quorate catalog collection drop books")]
    Drop {
        /// Collection name
        name: String,
        #[command(flatten)]
        scope: DatabaseFlag,
    },
    /// Set and remove properties of a collection, or change its description
    #[command(
        after_help = "Example: quorate catalog collection alter books --set ttl=60 --description 'old books'"
    )]
    Alter(Alter),
    /// Rename a collection, or move it to another database
    #[command(after_help = "Example: quorate catalog collection rename books novels --to-database library")]
    Rename {
        /// Collection name
        name: String,
        /// New collection name
        new_name: String,
        #[command(flatten)]
        scope: DatabaseFlag,
        /// Database to move the collection to
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        to_database: String,
    },
    /// Show one collection with its schema
    #[command(after_help = "Examples:
  quorate catalog collection describe books
  quorate catalog collection describe --id 446 --stale")]
    Describe {
        /// Collection name or alias
        #[arg(required_unless_present = "id", conflicts_with = "id", value_parser = NonEmptyStringValueParser::new())]
        name: Option<String>,
        /// Collection id, instead of a name
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        id: Option<u64>,
        #[command(flatten)]
        scope: DatabaseFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
    /// Check whether a collection exists; prints true or false
    #[command(after_help = "Example: quorate catalog collection has books")]
    Has {
        /// Collection name or alias
        name: String,
        #[command(flatten)]
        scope: DatabaseFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
    /// List the collections of a database
    #[command(after_help = "Example: quorate catalog collection list --database library --output json")]
    List {
        #[command(flatten)]
        scope: DatabaseFlag,
        #[command(flatten)]
        stale_flag: StaleFlag,
    },
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Field options:
  primary, auto_id, partition_key, nullable, dim=N (of a vector), max_length=N (of a varchar),
  max_capacity=N and element=TYPE (of an array), default=VALUE, description=TEXT, property.KEY=VALUE.
  Double-quote a value that contains a comma.

Types:
  bool int8 int16 int32 int64 float double varchar array json
  binary_vector float_vector float16_vector bfloat16_vector sparse_float_vector int8_vector

Examples:
  quorate catalog collection create books --field id:int64,primary,auto_id --field vec:float_vector,dim=128
  quorate catalog collection create books --schema books.json --shards 2")]
pub(super) struct Create {
    /// Collection name
    name: String,
    #[command(flatten)]
    scope: DatabaseFlag,
    /// Schema field; repeatable
    #[arg(
        long = "field",
        value_name = "NAME:TYPE[,OPTION]...",
        value_parser = schema::parse_field,
        required_unless_present = "schema",
        conflicts_with = "schema"
    )]
    fields: Vec<v1::Field>,
    /// Allow rows to have fields that are not in the schema
    #[arg(long, conflicts_with = "schema")]
    dynamic_fields: bool,
    /// JSON file with the schema, in the format of "schema" in `describe --output json`
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// Collection description
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    /// Number of shards, 1 to 16; 0 uses the cluster's default
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    shards: u32,
    /// Number of partitions for a collection with a partition key, 1 to 4096; 0 uses the cluster's default
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    partitions: u32,
    /// Default consistency level for searches
    #[arg(long, value_enum, value_name = "LEVEL", default_value_t)]
    consistency: Consistency,
    /// Initial property; repeatable
    #[arg(long = "property", value_name = "KEY=VALUE", value_parser = property::parse)]
    properties: Vec<Property>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Alter {
    /// Collection name or alias
    name: String,
    #[command(flatten)]
    scope: DatabaseFlag,
    /// A property to set; repeatable
    #[arg(
        long,
        value_name = "KEY=VALUE",
        value_parser = property::parse,
        required_unless_present_any = ["remove", "description"]
    )]
    set: Vec<Property>,
    /// A property to remove; repeatable
    #[arg(long, value_name = "KEY")]
    remove: Vec<String>,
    /// New description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

/// Milvus's consistency levels.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum Consistency {
    Strong,
    Session,
    #[default]
    Bounded,
    Eventually,
}

impl From<Consistency> for v1::ConsistencyLevel {
    fn from(level: Consistency) -> Self {
        match level {
            Consistency::Strong => Self::Strong,
            Consistency::Session => Self::Session,
            Consistency::Bounded => Self::Bounded,
            Consistency::Eventually => Self::Eventually,
        }
    }
}

#[derive(Serialize)]
struct Created {
    collection_id: u64,
    shards: Vec<view::Shard>,
}

pub(super) async fn run(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let root_coord = client.root();
    match command {
        Command::Create(create) => {
            let request = create.request()?;
            let name = request.name.clone();
            let response = root_coord.create_collection(request).await?;
            let created = Created {
                collection_id: response.collection_id,
                shards: response.shards.iter().map(view::Shard::of).collect(),
            };
            output.print(&created, || {
                let (id, shards) = (response.collection_id, response.shards.len());
                let plural = if shards == 1 { "" } else { "s" };
                outcome_line(
                    "collection",
                    &name,
                    &format!("was created with id {id} and {shards} shard{plural}"),
                )
            })
        }
        Command::Drop { name, scope } => {
            let request = v1::DropCollectionRequest {
                database: scope.database,
                name: name.clone(),
                ..Default::default()
            };
            let existed = root_coord.drop_collection(request).await?.existed;
            print_dropped(output, "collection", &name, existed)
        }
        Command::Alter(alter) => {
            let request = v1::AlterCollectionRequest {
                database: alter.scope.database,
                name: alter.name.clone(),
                set: to_map("--set", alter.set)?,
                remove: alter.remove,
                description: alter.description,
                ..Default::default()
            };
            root_coord.alter_collection(request).await?;
            print_done(output, "collection", &alter.name, "was altered")
        }
        Command::Rename {
            name,
            new_name,
            scope,
            to_database,
        } => {
            let mut outcome = format!("was renamed to {new_name}");
            if !to_database.is_empty() {
                outcome.push_str(&format!(" in database {to_database}"));
            }
            let request = v1::RenameCollectionRequest {
                database: scope.database,
                name: name.clone(),
                new_name,
                new_database: to_database,
                ..Default::default()
            };
            root_coord.rename_collection(request).await?;
            print_done(output, "collection", &name, &outcome)
        }
        Command::Describe {
            name,
            id,
            scope,
            stale_flag,
        } => {
            let request = v1::DescribeCollectionRequest {
                database: scope.database,
                name: name.unwrap_or_default(),
                collection_id: id.unwrap_or_default(),
            };
            let (response, read_info) = stale_flag.reader(client).describe_collection(request).await?;
            let collection = response.collection.unwrap_or_default();
            read_info.print_result(output, view::Collection::of(&collection), || {
                view::describe_collection(&collection)
            })
        }
        Command::Has {
            name,
            scope,
            stale_flag,
        } => {
            let request = v1::HasCollectionRequest {
                database: scope.database,
                name,
            };
            let (response, read_info) = stale_flag.reader(client).has_collection(request).await?;
            read_info.print_existence(output, response.exists)
        }
        Command::List { scope, stale_flag } => {
            let reader = stale_flag.reader(client);
            let rows = paginate(|page| {
                let reader = reader.clone();
                let request = v1::ListCollectionsRequest {
                    database: scope.database.clone(),
                    page: Some(page),
                };
                async move {
                    let (response, read_info) = reader.list_collections(request).await?;
                    Ok(ListingPage {
                        rows: response.collections,
                        next_token: response.next_token,
                        read_info,
                    })
                }
            });
            output.print_stream(rows, view::Collection::of).await
        }
    }
}

impl Create {
    fn request(self) -> Result<v1::CreateCollectionRequest, Failure> {
        let schema = match &self.schema {
            Some(path) => schema::read(path)?,
            None => v1::Schema {
                fields: self.fields,
                dynamic_fields: self.dynamic_fields,
            },
        };
        let mut request = v1::CreateCollectionRequest {
            database: self.scope.database,
            name: self.name,
            description: self.description,
            schema: Some(schema),
            shards: self.shards,
            properties: to_map("--property", self.properties)?,
            partitions: self.partitions,
            ..Default::default()
        };
        request.set_consistency_level(self.consistency.into());
        Ok(request)
    }
}

//! `quorate index`: manages the indexes of collections, and shows their build progress.
//!
//! Each change is applied at most once, even if it is retried. The server, not this command, checks that the
//! index type suits the field.

pub(crate) mod view;

use quorate_client::{Client, v1};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::Output;
use crate::vector::catalog::property::{self, Property, to_map};
use crate::vector::selector::CollectionFlag;
use crate::write_result::{print_created, print_done, print_dropped};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate index create --collection books --field vec --type HNSW --metric COSINE --param M=16 --param efConstruction=200
  quorate index progress --collection books
  quorate index progress vec --collection books --segments --output json")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Create an index on a field; it is built in the background
    Create(Create),
    /// Change parameters that need no rebuild, such as mmap.enabled, and retry the index's failed builds
    #[command(after_help = "Example: quorate index alter vec --collection books --set mmap.enabled=true")]
    Alter {
        /// Index name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
        /// A parameter to set; repeatable
        #[arg(long, value_name = "KEY=VALUE", value_parser = property::parse)]
        set: Vec<Property>,
        /// A parameter to remove; repeatable
        #[arg(long, value_name = "KEY")]
        remove: Vec<String>,
    },
    /// Drop an index
    #[command(after_help = "Example: quorate index drop vec --collection books")]
    Drop {
        /// Index name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
    },
    /// Show one index
    #[command(after_help = "Example: quorate index describe vec --collection books")]
    Describe {
        /// Index name
        name: String,
        #[command(flatten)]
        selector: CollectionFlag,
    },
    /// List the indexes of a collection
    #[command(after_help = "Example: quorate index list --collection books --output json")]
    List {
        #[command(flatten)]
        selector: CollectionFlag,
    },
    /// Show the build progress of indexes
    #[command(after_help = "Example: quorate index progress vec --collection books --segments")]
    Progress {
        /// Show only this index
        #[arg(required_if_eq("segments", "true"))]
        name: Option<String>,
        #[command(flatten)]
        selector: CollectionFlag,
        /// Show the progress of each segment
        #[arg(long)]
        segments: bool,
    },
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Types:
  AUTOINDEX FLAT IVF_FLAT IVF_SQ8 IVF_PQ HNSW DISKANN SCANN BIN_FLAT BIN_IVF_FLAT SPARSE_INVERTED_INDEX SPARSE_WAND
  INVERTED STL_SORT Trie BITMAP

Metrics:
  L2 IP COSINE BM25 HAMMING JACCARD SUBSTRUCTURE SUPERSTRUCTURE

Examples:
  quorate index create --collection books --field vec --type HNSW --param M=16
  quorate index create --collection books --field title --type Trie")]
struct Create {
    #[command(flatten)]
    selector: CollectionFlag,
    /// Field to index
    #[arg(long, value_name = "NAME")]
    field: String,
    /// Index name [default: the field name]
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    name: String,
    /// Index type
    #[arg(long = "type", value_name = "TYPE", default_value = "AUTOINDEX")]
    index_type: String,
    /// Metric for comparing vectors [default: the usual metric for the field's type]
    #[arg(long, value_name = "METRIC", default_value = "", hide_default_value = true)]
    metric: String,
    /// Index parameter, such as M=16 or mmap.enabled=true; repeatable
    #[arg(long = "param", value_name = "KEY=VALUE", value_parser = property::parse)]
    params: Vec<Property>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let command = arguments.command;
    let run = async |client: &Client, output: &Output| run_with(command, client, output).await;
    arguments.connection.run(run).await
}

async fn run_with(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let indexes = client.indexes();
    match command {
        Command::Create(create) => {
            let field = create.field.clone();
            let request = v1::CreateIndexRequest {
                database: create.selector.database,
                collection: create.selector.collection,
                field: create.field,
                name: create.name,
                index_type: create.index_type,
                metric_type: create.metric,
                params: to_map("--param", create.params)?,
                request: None, // The client assigns the request id.
            };
            let index_id = indexes.create_index(request).await?.index_id;
            print_created(output, "the index on field", &field, "index_id", index_id)
        }
        Command::Alter {
            name,
            selector,
            set,
            remove,
        } => {
            let request = v1::AlterIndexRequest {
                database: selector.database,
                collection: selector.collection,
                name: name.clone(),
                set: to_map("--set", set)?,
                remove,
                ..Default::default()
            };
            indexes.alter_index(request).await?;
            print_done(output, "index", &name, "was altered")
        }
        Command::Drop { name, selector } => {
            let request = v1::DropIndexRequest {
                database: selector.database,
                collection: selector.collection,
                name: name.clone(),
                ..Default::default()
            };
            let existed = indexes.drop_index(request).await?.existed;
            print_dropped(output, "index", &name, existed)
        }
        Command::Describe { name, selector } => {
            let request = v1::DescribeIndexRequest {
                database: selector.database,
                collection: selector.collection,
                name,
            };
            let index = indexes.describe_index(request).await?.index.unwrap_or_default();
            output.print(&view::Index::of(&index), || view::describe(&index))
        }
        Command::List { selector } => {
            let rows = indexes.list_indexes_all(&selector.database, &selector.collection);
            output.print_stream(rows, view::Index::of).await
        }
        Command::Progress {
            name: Some(name),
            selector,
            segments: true,
        } => {
            let rows = indexes.segment_states_all(&selector.database, &selector.collection, &name);
            output.print_stream(rows, view::SegmentBuild::of).await
        }
        Command::Progress { name, selector, .. } => {
            let (database, collection) = (selector.database, selector.collection);
            let all = match name {
                Some(name) => {
                    let request = v1::GetIndexBuildProgressRequest {
                        database,
                        collection,
                        name,
                    };
                    let response = indexes.get_index_build_progress(request).await?;
                    response.progress.into_iter().collect()
                }
                None => {
                    let request = v1::GetIndexStatisticsRequest { database, collection };
                    indexes.get_index_statistics(request).await?.indexes
                }
            };
            let rows: Vec<_> = all.iter().map(view::Progress::of).collect();
            output.print_rows(&rows)
        }
    }
}

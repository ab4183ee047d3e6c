//! `quorate load` and `quorate release`: load collections or partitions on query nodes, or unload them.
//!
//! Each command sends one request. With `--wait`, `load` then polls until loading is complete.

use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, v1};
use quorate_types::text::shell_word;
use serde_json::json;

use crate::connect::{ConnectionFlags, require_catalog_read};
use crate::exit::Failure;
use crate::vector::selector::DatabaseFlag;
use crate::write_result::outcome_line;

const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The collection or the partitions to load or release.
#[derive(Debug, clap::Args)]
struct Target {
    /// The collection, by name or alias
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    collection: String,
    #[command(flatten)]
    in_database: DatabaseFlag,
    /// Only this partition; repeatable [default: the whole collection]
    #[arg(long = "partition", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    partitions: Vec<String>,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate load books --replicas 2 --wait
  quorate load books --partition y2026 --resource-group fast")]
pub(crate) struct Load {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(flatten)]
    target: Target,
    /// Number of collection replicas [default: unchanged if loaded; otherwise one per resource group, or one]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
    /// Resource group that serves the collection; if repeated, replicas are assigned to the groups
    /// round-robin
    #[arg(long = "resource-group", value_name = "NAME")]
    resource_groups: Vec<String>,
    /// Wait until loading is complete, up to --deadline-ms
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Example: quorate release books --partition y2024 --partition y2025")]
pub(crate) struct Release {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn load(arguments: Load) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let output = arguments.connection.output();
    let started_at = Instant::now();
    let name = arguments.target.collection.clone();
    let mut loaded = request_load(&client, &arguments).await;
    if arguments.wait && loaded.is_ok() {
        let deadline = started_at + arguments.connection.deadline();
        loaded = wait_until_loaded(&client, &arguments.target, deadline)
            .await
            .and(loaded);
    }
    client.close().await;
    let replicas = loaded?;
    output.print(&json!({ "replicas": replicas }), || {
        let done = if arguments.wait { "is" } else { "is being" };
        let noun = if replicas == 1 { "replica" } else { "replicas" };
        outcome_line(
            "collection",
            &name,
            &format!("{done} loaded in {replicas} {noun}"),
        )
    })
}

/// Requests the load, and returns the number of collection replicas.
async fn request_load(client: &Client, arguments: &Load) -> Result<u32, Failure> {
    let Target {
        collection,
        in_database,
        partitions,
    } = &arguments.target;
    if arguments.wait {
        require_catalog_read(client).await?;
    }
    let replicas = arguments.replicas.unwrap_or(0);
    let query = client.query();
    if partitions.is_empty() {
        let request = v1::LoadCollectionRequest {
            request: None,
            database: in_database.database.clone(),
            collection: collection.clone(),
            replicas,
            resource_groups: arguments.resource_groups.clone(),
        };
        return Ok(query.load_collection(request).await?.replicas);
    }
    let request = v1::LoadPartitionsRequest {
        request: None,
        database: in_database.database.clone(),
        collection: collection.clone(),
        partitions: partitions.clone(),
        replicas,
        resource_groups: arguments.resource_groups.clone(),
    };
    Ok(query.load_partitions(request).await?.replicas)
}

async fn wait_until_loaded(client: &Client, target: &Target, deadline: Instant) -> Result<(), Failure> {
    let request = v1::GetLoadStateRequest {
        database: target.in_database.database.clone(),
        collection: target.collection.clone(),
        partitions: target.partitions.clone(),
    };
    loop {
        let response = client.query().get_load_state(request.clone()).await?;
        let progress = response.progress.unwrap_or_default();
        if progress.state() == v1::LoadState::Loaded {
            return Ok(());
        }
        if Instant::now() + PROGRESS_POLL_INTERVAL > deadline {
            return Err(Failure::Failed(format!(
                "timed out with {} % loaded; loading continues: see `quorate loaded state {}`",
                progress.percent,
                shell_word(&target.collection)
            )));
        }
        tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
    }
}

pub(crate) async fn release(arguments: Release) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let name = arguments.target.collection.clone();
    let released = request_release(&client, arguments.target).await;
    client.close().await;
    let existed = released?;
    arguments
        .connection
        .output()
        .print(&json!({ "existed": existed }), || {
            let done = if existed {
                "is being released"
            } else {
                "was not loaded"
            };
            outcome_line("collection", &name, done)
        })
}

async fn request_release(client: &Client, target: Target) -> Result<bool, Failure> {
    let Target {
        collection,
        in_database: DatabaseFlag { database },
        partitions,
    } = target;
    let query = client.query();
    if partitions.is_empty() {
        let request = v1::ReleaseCollectionRequest {
            request: None,
            database,
            collection,
        };
        return Ok(query.release_collection(request).await?.existed);
    }
    let request = v1::ReleasePartitionsRequest {
        request: None,
        database,
        collection,
        partitions,
    };
    Ok(query.release_partitions(request).await?.existed)
}

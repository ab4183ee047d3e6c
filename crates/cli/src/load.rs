//! `quorate load` and `quorate release`: choose what the query nodes serve.
//!
//! Each command sends one request. With `--wait`, `load` then polls until loading is complete.

use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, v1};
use serde::Serialize;

use crate::catalog::{InDatabase, sentence};
use crate::connect::Connection;
use crate::exit::Failure;

/// How often `--wait` checks the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What is loaded or released.
#[derive(Debug, clap::Args)]
struct What {
    /// The collection, by name or alias
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    collection: String,
    #[command(flatten)]
    within: InDatabase,
    /// Only this partition; repeatable [default: the whole collection]
    #[arg(long = "partition", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    partitions: Vec<String>,
}

/// Arguments of `quorate load`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate load books --replicas 2 --wait
  quorate load books --partition y2026 --resource-group fast")]
pub(crate) struct Load {
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    what: What,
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

/// Arguments of `quorate release`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: quorate release books --partition y2024 --partition y2025")]
pub(crate) struct Release {
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    what: What,
}

#[derive(Serialize)]
struct Loaded {
    replicas: u32,
}

#[derive(Serialize)]
struct Released {
    existed: bool,
}

/// Runs `quorate load`.
pub(crate) async fn load(arguments: Load) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let output = arguments.connection.output();
    let started_at = Instant::now();
    let name = arguments.what.collection.clone();
    let mut loaded = request_load(&client, &arguments).await;
    if arguments.wait && loaded.is_ok() {
        let deadline = started_at + arguments.connection.deadline();
        loaded = wait(&client, &arguments.what, deadline).await.and(loaded);
    }
    client.close().await;
    let replicas = loaded?;
    output.result(&Loaded { replicas }, || {
        let done = if arguments.wait { "is" } else { "is being" };
        let copies = if replicas == 1 { "replica" } else { "replicas" };
        sentence(
            "collection",
            &name,
            &format!("{done} loaded in {replicas} {copies}"),
        )
    })
}

/// Requests the load, and returns the number of collection replicas.
async fn request_load(client: &Client, arguments: &Load) -> Result<u32, Failure> {
    let What {
        collection,
        within,
        partitions,
    } = &arguments.what;
    let replicas = arguments.replicas.unwrap_or(0);
    let query = client.query();
    if partitions.is_empty() {
        let request = v1::LoadCollectionRequest {
            request: None,
            database: within.database.clone(),
            collection: collection.clone(),
            replicas,
            resource_groups: arguments.resource_groups.clone(),
        };
        return Ok(query.load_collection(request).await?.replicas);
    }
    let request = v1::LoadPartitionsRequest {
        request: None,
        database: within.database.clone(),
        collection: collection.clone(),
        partitions: partitions.clone(),
        replicas,
        resource_groups: arguments.resource_groups.clone(),
    };
    Ok(query.load_partitions(request).await?.replicas)
}

async fn wait(client: &Client, what: &What, deadline: Instant) -> Result<(), Failure> {
    let request = v1::GetLoadStateRequest {
        database: what.within.database.clone(),
        collection: what.collection.clone(),
        partitions: what.partitions.clone(),
    };
    loop {
        let response = client.query().get_load_state(request.clone()).await?;
        let progress = response.progress.unwrap_or_default();
        if progress.state() == v1::LoadState::Loaded {
            return Ok(());
        }
        if Instant::now() + POLL_INTERVAL > deadline {
            return Err(Failure::Failed(format!(
                "timed out with {} % loaded; loading continues: see `quorate loaded state {}`",
                progress.percent, what.collection
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs `quorate release`.
pub(crate) async fn release(arguments: Release) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let name = arguments.what.collection.clone();
    let released = request_release(&client, arguments.what).await;
    client.close().await;
    let existed = released?;
    arguments.connection.output().result(&Released { existed }, || {
        let done = if existed {
            "is being released"
        } else {
            "was not loaded"
        };
        sentence("collection", &name, done)
    })
}

async fn request_release(client: &Client, what: What) -> Result<bool, Failure> {
    let What {
        collection,
        within: InDatabase { database },
        partitions,
    } = what;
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

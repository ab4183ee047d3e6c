//! `quorate pool`: the items and workers of pools.

use std::collections::BTreeMap;

use quorate_client::{Client, Pool, v1};
use serde_json::json;
use tokio::time::Instant;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, left, or_dash, right};
use crate::output::{Output, TableRow};
use crate::pool_hints::{hint_at_name, is_unsupported};
use crate::{pool_drain, pool_explain, pool_items, pool_move, pool_policy};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the pools
    #[command(after_help = "Example: quorate pool list")]
    List,
    /// Create an item, or change what is given of it; a new payload restarts it
    #[command(after_help = "Example: quorate pool put shards eu-1 s3://bucket/eu-1 --weight 2")]
    Put {
        #[command(flatten)]
        item: ItemName,
        /// Text that the item's worker receives [default: unchanged, or empty for a new item]
        payload: Option<String>,
        /// Load that the item puts on its worker; 0 counts as 1 [default: unchanged, or 1 for a new item]
        #[arg(long, value_name = "N")]
        weight: Option<u64>,
    },
    /// Set or clear the worker on which an item must run
    #[command(after_help = "Example: quorate pool move shards eu-1 worker-2")]
    Move(pool_move::Arguments),
    /// Delete an item, if it exists
    #[command(after_help = "Example: quorate pool delete shards eu-1")]
    Delete(ItemName),
    /// List a pool's items with their owners and errors; the table has those with the most crashes first
    #[command(after_help = "Example: quorate pool items shards --prefix eu- --state waiting,loading")]
    Items(pool_items::Arguments),
    /// Show why an item does not run, and why its last runs have ended
    #[command(after_help = "Example: quorate pool explain shards eu-1")]
    Explain(ItemName),
    /// List the items of all pools that are not ready, with their reasons
    #[command(after_help = "Example: quorate pool pending")]
    Pending,
    /// List a pool's workers
    #[command(after_help = "Example: quorate pool workers shards")]
    Workers(PoolName),
    /// Move all items away from a worker; an item with a target stays until it gets a new one
    #[command(after_help = "Example: quorate pool drain shards worker-1 --wait")]
    Drain(pool_drain::Arguments),
    /// Let a drained worker take items again
    #[command(after_help = "Example: quorate pool resume shards worker-1")]
    Resume(WorkerName),
    /// Retry the items that are set aside
    #[command(after_help = "Example: quorate pool retry shards")]
    Retry(PoolName),
    /// Show or change a pool's policy; 0 selects a default
    #[command(after_help = "Example: quorate pool policy shards --load-deadline-ms 120s")]
    Policy(pool_policy::Arguments),
    /// List the prepared copies of a pool's items
    #[command(after_help = "Example: quorate pool standbys shards")]
    Standbys(PoolName),
}

impl Command {
    /// The pool that the command expects to exist.
    fn pool(&self) -> Option<&str> {
        match self {
            Self::Items(pool_items::Arguments { pool, .. })
            | Self::Move(pool_move::Arguments { pool, .. })
            | Self::Drain(pool_drain::Arguments { pool, .. })
            | Self::Explain(ItemName { pool, .. })
            | Self::Resume(WorkerName { pool, .. })
            | Self::Workers(PoolName { pool })
            | Self::Retry(PoolName { pool })
            | Self::Standbys(PoolName { pool }) => Some(pool),
            // A pool ends with its last item, and a policy can come before its first.
            Self::List | Self::Pending | Self::Put { .. } | Self::Delete(_) | Self::Policy(_) => None,
        }
    }
}

#[derive(Debug, clap::Args)]
struct PoolName {
    /// Name of the pool
    pool: String,
}

#[derive(Debug, clap::Args)]
struct ItemName {
    /// Name of the pool
    pool: String,
    /// Key of the item
    #[arg(value_name = "KEY")]
    item: String,
}

#[derive(Debug, clap::Args)]
struct WorkerName {
    /// Name of the pool
    pool: String,
    /// Name of the worker
    worker: String,
}

json_view! {
    struct PoolRow from pool: v1::PoolInfo {
        name: String,
        items: u64,
        waiting: u64,
        set_aside: u64,
        workers: u64,
        sick_workers: u64,
        /// These three are `None` if the leader's release does not report them.
        missing_standbys: Option<u64> = None,
        most_crashes: Option<u32> = None,
        outdated: Option<u64> = None,
    }

    struct WorkerRow from worker: v1::PoolWorkerInfo {
        name: String,
        address: String,
        capacity: u64,
        strict: bool,
        draining: bool,
        items: u64,
        weight: u64,
        sick: bool,
        disconnected: bool,
        error: String,
        zone: String,
        labels: BTreeMap<String, String>,
    }
}

#[derive(serde::Serialize)]
struct StandbyRow {
    key: String,
    worker: String,
    zone: String,
    ready: bool,
}

impl TableRow for StandbyRow {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("KEY"), |row| row.key.clone()),
        (left("WORKER"), |row| row.worker.clone()),
        (left("STATE"), |row| {
            if row.ready { "ready" } else { "preparing" }.to_owned()
        }),
        (left("ZONE"), |row| row.zone.clone()),
    ];
}

impl TableRow for PoolRow {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("POOL"), |row| row.name.clone()),
        (right("ITEMS"), |row| row.items.to_string()),
        (right("WAITING"), |row| row.waiting.to_string()),
        (right("SET ASIDE"), |row| row.set_aside.to_string()),
        (right("WORKERS"), |row| row.workers.to_string()),
        (right("SICK"), |row| row.sick_workers.to_string()),
        (right("MISSING STANDBYS"), |row| or_dash(row.missing_standbys)),
        (right("MOST CRASHES"), |row| or_dash(row.most_crashes)),
        (right("OUTDATED"), |row| or_dash(row.outdated)),
    ];
}

impl TableRow for WorkerRow {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("WORKER"), |row| row.name.clone()),
        (left("STATE"), |row| row.state().to_owned()),
        (left("OVERLAP"), |row| {
            if row.strict { "no" } else { "allowed" }.to_owned()
        }),
        (right("ITEMS"), |row| row.items.to_string()),
        (right("WEIGHT"), |row| row.weight.to_string()),
        (right("CAPACITY"), |row| row.capacity.to_string()),
        (left("ZONE"), |row| {
            or_dash((!row.zone.is_empty()).then_some(&row.zone))
        }),
        (left("LABELS"), |row| {
            let labels = Vec::from_iter(row.labels.iter().map(|(key, value)| format!("{key}={value}")));
            or_dash((!labels.is_empty()).then(|| labels.join(",")))
        }),
        (left("ERROR"), |row| row.error.clone()),
    ];
}

impl WorkerRow {
    fn state(&self) -> &'static str {
        match (self.draining, self.sick) {
            _ if self.disconnected => "disconnected",
            (true, _) if self.items == 0 => "drained",
            (true, _) => "draining",
            (false, true) => "sick",
            (false, false) => "active",
        }
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let deadline = Instant::now() + arguments.connection.deadline();
    let run = async |client: &Client, output: &Output| match &arguments.command {
        Command::List => list_pools(client, output).await,
        Command::Put {
            item: ItemName { pool, item },
            payload,
            weight,
        } => {
            put_item(&client.pool(pool), item, payload.as_deref(), *weight).await?;
            output.print(&json!({ "pool": pool, "key": item }), || {
                format!("{item:?} is in the pool {pool}\n")
            })
        }
        Command::Delete(ItemName { pool, item }) => {
            client.pool(pool).delete(item).await?;
            output.print(&json!({ "pool": pool, "key": item }), || {
                format!("{item:?} is not in the pool {pool} now\n")
            })
        }
        Command::Items(arguments) => pool_items::run(arguments, client, output).await,
        Command::Explain(ItemName { pool, item }) => pool_explain::explain(pool, item, client, output).await,
        Command::Pending => pool_explain::list_pending(client, output).await,
        Command::Workers(PoolName { pool }) => {
            let workers = client.pool(pool).workers().await?;
            output.print_rows(&Vec::from_iter(workers.iter().map(WorkerRow::of)))
        }
        Command::Move(arguments) => pool_move::run(arguments, client, output).await,
        Command::Drain(arguments) => pool_drain::run(arguments, deadline, client, output).await,
        Command::Resume(WorkerName { pool, worker }) => {
            client.pool(pool).resume(worker).await?;
            output.print(&json!({ "worker": worker, "draining": false }), || {
                format!("{worker} takes items again\n")
            })
        }
        Command::Standbys(PoolName { pool }) => {
            let mut rows = Vec::new();
            for item in client.pool(pool).standbys().await? {
                rows.extend(item.standbys.into_iter().map(|copy| StandbyRow {
                    key: item.key.clone(),
                    worker: copy.worker,
                    zone: copy.zone,
                    ready: copy.ready,
                }));
            }
            output.print_rows(&rows)
        }
        Command::Policy(arguments) => pool_policy::run(arguments, client, output).await,
        Command::Retry(PoolName { pool }) => {
            let retried = client.pool(pool).retry().await?;
            output.print(&json!({ "retried": retried }), || {
                format!("items retried: {retried}\n")
            })
        }
    };
    let run_with_hint = async |client: &Client, output: &Output| {
        let result = run(client, output).await;
        match arguments.command.pool() {
            Some(pool) => hint_at_name(client, output, pool, result).await,
            None => result,
        }
    };
    arguments.connection.run(run_with_hint).await
}

/// An existing item keeps what is not given. No path reads the item, so none can undo a concurrent change.
async fn put_item(pool: &Pool, key: &str, payload: Option<&str>, weight: Option<u64>) -> Result<(), Failure> {
    match (payload, weight) {
        (Some(payload), Some(weight)) => return Ok(pool.put(key, payload, weight).await?),
        // Unlike a patch, this cannot add data, so a cluster that is short of memory accepts it.
        (None, Some(weight)) if pool.set_weight(key, weight).await? => return Ok(()),
        _ => {}
    }
    match pool.patch(key, payload.map(str::as_bytes), weight).await {
        Err(error) if is_unsupported(&error) => Err(Failure::Failed(
            "nothing was changed; until every replica runs 0.11.0 or later, give both the payload and --weight"
                .to_owned(),
        )),
        result => Ok(result?),
    }
}

async fn list_pools(client: &Client, output: &Output) -> Result<(), Failure> {
    let mut rows = Vec::from_iter(client.pools().await?.iter().map(PoolRow::of));
    for health in client.pool_health().await? {
        if let Some(row) = rows.iter_mut().find(|row| row.name == health.name) {
            row.missing_standbys = Some(health.missing_standbys);
            row.most_crashes = Some(health.most_crashes);
            row.outdated = Some(health.outdated);
        }
    }
    output.print_rows(&rows)
}

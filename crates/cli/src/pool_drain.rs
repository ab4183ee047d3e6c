//! `quorate pool drain`: moves the items away from a worker, and names those that wait for a new target.

use std::time::Duration;

use quorate_client::{Client, Error, Pool, Target};
use quorate_types::text::shell_word;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::exit::Failure;
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const KEYS_SHOWN_MAX: usize = 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the pool
    pub(crate) pool: String,
    /// Name of the worker
    worker: String,
    /// Wait until the worker has no items, at most until the deadline
    #[arg(long)]
    wait: bool,
}

pub(crate) async fn run(
    arguments: &Arguments,
    deadline: Instant,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let (pool, worker) = (client.pool(&arguments.pool), &arguments.worker);
    if arguments.wait {
        // A user that may not read the pool fails before the change.
        pool.policy().await?;
    }
    pool.drain(worker).await?;
    if arguments.wait && !wait_until_drained(&pool, worker, deadline).await? {
        let end_of_flags = if arguments.pool.starts_with('-') {
            "-- "
        } else {
            ""
        };
        let cause = describe(&items_without_new_target(&pool, worker).await?).unwrap_or_else(|| {
            let pool = shell_word(&arguments.pool);
            format!("`quorate pool workers {end_of_flags}{pool}` shows whether another worker can take them")
        });
        return Err(Failure::Failed(format!(
            "timed out: {worker} still has items; draining continues: {cause}"
        )));
    }
    let (state, staying) = match arguments.wait {
        true => ("drained", Vec::new()),
        false => ("draining", items_without_new_target(&pool, worker).await?),
    };
    let json = json!({ "worker": worker, "draining": true, "need_new_targets": staying });
    output.print(&json, || match describe(&staying) {
        Some(staying) => format!("{worker} is {state}; {staying}\n"),
        None => format!("{worker} is {state}\n"),
    })
}

/// Returns false if the deadline comes first.
async fn wait_until_drained(pool: &Pool, name: &str, deadline: Instant) -> Result<bool, Error> {
    loop {
        let workers = pool.workers().await?;
        if !workers
            .iter()
            .any(|worker| worker.name == name && worker.items > 0)
        {
            return Ok(true);
        }
        if Instant::now() + POLL_INTERVAL > deadline {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The keys of the worker's items that have a target, and so cannot leave until they get one that can take them.
async fn items_without_new_target(pool: &Pool, worker: &str) -> Result<Vec<String>, Error> {
    let mut items = match pool.list().await {
        // The right to drain does not include the right to list.
        Err(Error::Denied { .. }) => Vec::new(),
        items => items?,
    };
    items.retain(|item| {
        let stays = |target| target == worker || !item.waits_for.is_empty();
        item.owner == worker && matches!(item.target(), Target::Worker(target) if stays(target))
    });
    Ok(items.into_iter().map(|item| item.key).collect())
}

fn describe(keys: &[String]) -> Option<String> {
    let mut shown = Vec::from_iter(keys.iter().take(KEYS_SHOWN_MAX).map(|key| format!("{key:?}")));
    if keys.len() > KEYS_SHOWN_MAX {
        shown.push(format!("and {} more", keys.len() - KEYS_SHOWN_MAX));
    }
    (!keys.is_empty()).then(|| {
        format!(
            "these items stay until they get a new target: {}",
            shown.join(", ")
        )
    })
}

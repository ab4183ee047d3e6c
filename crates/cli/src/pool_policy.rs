//! `quorate pool policy`.

use quorate_client::{Client, v1};
use quorate_config::value::millis;
use quorate_types::limits::SESSION_TTL_MS_MAX;
use serde_json::json;

use crate::exit::Failure;
use crate::output::{Output, print_note};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// Name of the pool
    pool: String,
    /// How long a worker may load without finishing an item or reporting progress
    #[arg(long, value_name = "MS", value_parser = |text: &str| millis(text, 0..=SESSION_TTL_MS_MAX))]
    load_deadline_ms: Option<u64>,
    /// Share of the items that moves may keep out of service
    #[arg(long, value_name = "N")]
    move_budget_percent: Option<u64>,
    /// A worker with this many items gets no more
    #[arg(long, value_name = "N")]
    max_items_per_worker: Option<u64>,
    /// How long a worker that allows an overlap keeps its items after its connection has closed, within its TTL
    #[arg(long, value_name = "MS", value_parser = |text: &str| millis(text, 0..=SESSION_TTL_MS_MAX))]
    restart_grace_ms: Option<u64>,
    /// Prepared copies of each item on other workers: 0 to 2
    #[arg(long, value_name = "N")]
    standbys: Option<u64>,
    /// Set aside the item with the single highest count of crashes, once that count is N
    #[arg(long, value_name = "N")]
    set_aside_after_crashes: Option<u64>,
    /// Serve an item's old payload until another worker has prepared the new one
    #[arg(long, value_name = "BOOL")]
    prepared_updates: Option<bool>,
}

pub(crate) async fn run(arguments: &Arguments, client: &Client, output: &Output) -> Result<(), Failure> {
    let (pool, mut change) = (client.pool(&arguments.pool), v1::PoolPolicy::default());
    change.load_deadline_ms = arguments.load_deadline_ms;
    change.move_budget_percent = arguments.move_budget_percent;
    change.max_items_per_worker = arguments.max_items_per_worker;
    change.restart_grace_ms = arguments.restart_grace_ms;
    change.standbys = arguments.standbys;
    change.set_aside_after_crashes = arguments.set_aside_after_crashes;
    change.prepared_updates = arguments.prepared_updates;
    let is_change = change != v1::PoolPolicy::default();
    if is_change {
        pool.set_policy(change).await?;
    }
    let policy = match pool.policy().await {
        // The change needs no right to read, and a failure would suggest that it was not made.
        Err(error) if is_change => {
            print_note(&format!("cannot show the new policy: {error}"));
            return output.print(&json!({ "pool": arguments.pool, "changed": true }), || {
                format!("the policy of the pool {} is changed\n", arguments.pool)
            });
        }
        policy => policy?,
    };
    // A policy may precede the pool's items, so a mistyped name is no error.
    let is_in_use = |found: &v1::PoolInfo| found.name == arguments.pool && found.items + found.workers > 0;
    let note = match client.pools().await {
        Ok(pools) if !pools.iter().any(is_in_use) => "no pool of this name has items or workers yet\n",
        _ => "",
    };
    let fields = json!({
        "load_deadline_ms": policy.load_deadline_ms,
        "move_budget_percent": policy.move_budget_percent,
        "max_items_per_worker": policy.max_items_per_worker,
        "restart_grace_ms": policy.restart_grace_ms,
        "standbys": policy.standbys,
        "set_aside_after_crashes": policy.set_aside_after_crashes,
        "prepared_updates": policy.prepared_updates(),
    });
    output.print(&fields, || {
        format!(
            "load deadline: {} ms\nmove budget: {}%\nitems per worker: {}\nrestart grace: {}\nstandbys: {}\n\
             set aside after crashes: {}\nprepared updates: {}\n{note}",
            policy.load_deadline_ms(),
            policy.move_budget_percent(),
            policy
                .max_items_per_worker
                .map_or("no limit".to_owned(), |max| format!("at most {max}")),
            policy
                .restart_grace_ms
                .map_or("the leader's session_grace_ms".to_owned(), |ms| format!(
                    "{ms} ms"
                )),
            policy.standbys(),
            policy
                .set_aside_after_crashes
                .map_or("never".to_owned(), |count| count.to_string()),
            policy.prepared_updates()
        )
    })
}

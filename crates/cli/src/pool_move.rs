//! `quorate pool move`: sets or clears an item's target.

use quorate_client::{Client, Target};
use serde_json::json;

use crate::exit::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target").required(true))]
#[command(override_usage = "quorate pool move [OPTIONS] <POOL> <KEY> <WORKER|--stop <REASON>|--clear>")]
pub(crate) struct Arguments {
    /// Name of the pool
    pub(crate) pool: String,
    /// Key of the item
    #[arg(value_name = "KEY")]
    item: String,
    /// Name of the only worker on which the item may start from now on
    #[arg(group = "target")]
    worker: Option<String>,
    /// Stop the item, and show this as the reason why it waits
    #[arg(long, group = "target", value_name = "REASON", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    stop: Option<String>,
    /// Let the cluster choose the worker again
    #[arg(long, group = "target")]
    clear: bool,
}

pub(crate) async fn run(arguments: &Arguments, client: &Client, output: &Output) -> Result<(), Failure> {
    let Arguments {
        pool,
        item,
        worker,
        stop,
        ..
    } = arguments;
    let (target, effect) = match (worker, stop) {
        (Some(worker), _) => (Target::Worker(worker), format!("has the target {worker}")),
        (_, Some(reason)) => (
            Target::Wait(reason),
            "stops, and waits for a new target".to_owned(),
        ),
        _ => (
            Target::Any,
            "has no target; the cluster chooses its worker".to_owned(),
        ),
    };
    if !client.pool(pool).set_target(item, target).await? {
        return Err(Failure::Failed(format!("the pool {pool} has no item {item:?}")));
    }
    let json = json!({ "pool": pool, "key": item, "target": worker, "waits_for": stop });
    output.print(&json, || format!("{item:?} {effect}\n"))
}

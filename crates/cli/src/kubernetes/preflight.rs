//! `quorate kubernetes preflight`: rejects a release that cannot work, and removes members before their pods
//! stop.

use std::time::Duration;

use futures_util::FutureExt;
use quorate_config::value::millis;
use tokio::time::{Instant, sleep};

use super::api::Api;
use super::installation::{Cluster, Log, Target, is_supported};
use super::objects::Set;
use super::plan::{self, Step};
use super::rebuild::recovery_objection;
use super::rebuilder::{self, Request};
use super::records::Records;
use super::steps::{Pass, Planner};
use crate::connect::Connection;
use crate::exit::Failure;

const RETRY_EVERY: Duration = Duration::from_secs(1);
const DAY_MS: u64 = 86_400_000;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// The size that the StatefulSet is about to get: 3 or 5
    #[arg(long, value_name = "COUNT", value_parser = size)]
    replicas: usize,
    /// The name of a recovery that is about to be configured
    #[arg(long, value_name = "NAME")]
    recovery: Option<String>,
    /// How long to wait for a cluster that cannot be scaled down yet: milliseconds, or a duration such as 30s
    #[arg(long, value_name = "MS", default_value = "4m", value_parser = |text: &str| millis(text, 0..=DAY_MS))]
    give_up_after_ms: u64,
    #[command(flatten)]
    request: Request,
    #[command(flatten)]
    connection: Connection,
}

fn size(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|size| is_supported(*size))
        .ok_or_else(|| "choose 3 or 5".to_owned())
}

pub(super) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let api = arguments.target.api()?;
    let mut log = Log::default();
    // The Job outlives Helm's timeout, and must not remove members long after its upgrade has failed.
    let deadline = Instant::now() + Duration::from_millis(arguments.give_up_after_ms);
    loop {
        match pass(&api, arguments).boxed_local().await {
            Err(Failure::Unavailable(why)) if Instant::now() >= deadline => {
                return Err(Failure::Failed(format!("gave up; {why}")));
            }
            Err(Failure::Unavailable(why)) => log.report(why),
            result => return result,
        }
        sleep(RETRY_EVERY).await;
    }
}

async fn pass(api: &Api, arguments: &Arguments) -> Result<(), Failure> {
    let target = &arguments.target;
    let Some(mut set) = api.stateful_set(&target.statefulset).await? else {
        return target.check_settings();
    };
    let mut records = Records::read(api, &set).await?;
    let checked = match check(&mut records, &set, arguments).await {
        Err(failure @ Failure::Unavailable(_)) => return Err(failure),
        checked => checked,
    };
    // This Job has replaced the one that followed a running rebuild. Only an upgrade that repeats it lets it
    // continue.
    let repeated = match (&arguments.request.rebuild, &set.rebuild) {
        (Some(requested), _) => Some(requested.as_str()),
        // The chart of 0.2.0 does not say what it requests.
        (None, Some(live)) if !live.name.contains('.') => Some(live.name.as_str()),
        (None, _) => None,
    };
    records
        .cancel_rebuilds(repeated.filter(|_| checked.is_ok() && !arguments.request.rollback))
        .await?;
    checked?;
    // Any other change must pass while the cluster is down, because it may be the repair.
    if set.replicas <= arguments.replicas {
        return Ok(());
    }
    set.replicas = arguments.replicas;
    let client = arguments.connection.client()?;
    let cluster = Cluster::read(&client, &set).await;
    let pass = Pass {
        api,
        target,
        set: &set,
        records,
        client: &client,
    };
    let shrink: Planner =
        |set, members| members.map_or_else(Step::Wait, |members| plan::membership(set, members));
    let result = pass.advance(&cluster, shrink).boxed_local().await;
    client.close().await;
    result
}

async fn check(records: &mut Records<'_>, set: &Set, arguments: &Arguments) -> Result<(), Failure> {
    arguments.target.check_settings()?;
    let Some(name) = arguments.request.rebuild.as_ref().or(arguments.recovery.as_ref()) else {
        return Ok(());
    };
    match records.progress(set, name).await? {
        Some(progress) => progress
            .failure
            .map_or(Ok(()), |why| Err(rebuilder::failure(name, &why))),
        None if arguments.recovery.is_some() => {
            recovery_objection(set, name).map_or(Ok(()), |why| Err(Failure::Failed(why)))
        }
        None => arguments.request.check_file().await,
    }
}

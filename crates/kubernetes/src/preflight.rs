//! A Helm pre-upgrade Job: rejects a chart upgrade that cannot work, and removes members before a scale-down.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::api::KubeClient;
use crate::cluster::Cluster;
use crate::connection::ClientSettings;
use crate::error::Error;
use crate::iteration::{Iteration, Planner};
use crate::log::DedupLog;
use crate::plan::{self, Step};
use crate::rebuild::{self, RebuildRequest};
use crate::rebuild_plan::reason_not_to_recover;
use crate::records::StateConfigMap;
use crate::stateful_set::StatefulSet;
use crate::target::Target;

const RETRY_EVERY: Duration = Duration::from_secs(1);

/// The change that is about to be applied.
#[derive(Debug)]
pub struct Options {
    /// The StatefulSet that will change.
    pub target: Target,
    /// The StatefulSet's new size.
    pub replicas: usize,
    /// The name of the recovery from quorum loss that the Helm release will configure, if any.
    pub recovery: Option<String>,
    /// How long to wait for a cluster that cannot be scaled down yet.
    pub timeout: Duration,
    /// The rebuild that the Helm release asks for: a restore from a backup, or a recovery from quorum loss.
    pub request: RebuildRequest,
}

/// Returns once the change can be applied safely.
pub async fn run(options: &Options, connection: &dyn ClientSettings) -> Result<(), Error> {
    let api = options.target.api()?;
    let mut log = DedupLog::default();
    // Set a deadline: the Job outlives Helm's timeout, and must not remove members after the upgrade failed.
    let deadline = Instant::now() + options.timeout;
    loop {
        match attempt(&api, options, connection).boxed_local().await {
            Err(Error::Retry(why)) if Instant::now() >= deadline => {
                return Err(Error::Failed(format!("gave up; {why}")));
            }
            Err(Error::Retry(why)) => log.report(why),
            result => return result,
        }
        sleep(RETRY_EVERY).await;
    }
}

async fn attempt(api: &KubeClient, options: &Options, connection: &dyn ClientSettings) -> Result<(), Error> {
    let target = &options.target;
    let Some(mut set) = api.stateful_set(&target.statefulset).await? else {
        return target.check_settings();
    };
    let mut records = StateConfigMap::read(api, &set).await?;
    let checked = match check(&mut records, &set, options).await {
        Err(error @ Error::Retry(_)) => return Err(error),
        checked => checked,
    };
    // This Job replaced the Job that drove any running rebuild. Cancel that rebuild unless this upgrade
    // requests it again.
    let requested_again = options.request.rebuild.as_deref();
    records
        .cancel_rebuilds(
            &set,
            requested_again.filter(|_| checked.is_ok() && !options.request.rollback),
        )
        .await?;
    checked?;
    // Only a scale-down needs the cluster. Other changes are allowed while it is down, as they may repair it.
    if set.replicas <= options.replicas {
        return Ok(());
    }
    set.replicas = options.replicas;
    let plaintext = set.needs_plaintext().then(|| connection.without_derived_tls());
    let connection = plaintext.as_deref().unwrap_or(connection);
    let client = connection.client(target.operator_addresses(&set))?;
    let cluster = Cluster::read(connection, &client, &set, &options.target).await;
    let iteration = Iteration {
        api,
        target,
        set: &set,
        records,
        connection,
        client: &client,
    };
    let scale_down: Planner =
        |set, members| members.map_or_else(Step::Wait, |members| plan::membership_step(set, members));
    let result = iteration.advance(&cluster, scale_down).boxed_local().await;
    client.close().await;
    result
}

/// Rejects invalid settings, and a requested rebuild that has already failed or cannot start.
async fn check(records: &mut StateConfigMap<'_>, set: &StatefulSet, options: &Options) -> Result<(), Error> {
    options.target.check_settings()?;
    let Some(name) = options.request.rebuild.as_ref().or(options.recovery.as_ref()) else {
        return Ok(());
    };
    match records.progress(set, name).await? {
        Some(progress) => progress
            .failure
            .map_or(Ok(()), |why| Err(rebuild::already_failed(name, &why))),
        None if options.recovery.is_some() && records.stranded_pods(set).is_none() => {
            reason_not_to_recover(set, name).map_or(Ok(()), |why| Err(Error::Failed(why)))
        }
        None => options.request.check_file().await,
    }
}

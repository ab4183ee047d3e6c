//! Runs a rebuild: a restore from a backup, or a recovery from quorum loss. `rebuild_plan` chooses its steps.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::api::KubeClient;
use crate::error::{Error, retry_later};
use crate::log::log_line;
use crate::progress::RebuildProgress;
use crate::rebuild_plan::{self, Step};
use crate::records::StateConfigMap;
use crate::stateful_set::{Rebuild, StatefulSet};

/// The rebuild that this process's Helm release asks for.
#[derive(Debug)]
pub struct RebuildRequest {
    /// The name of the rebuild that this process may start, from its pod template.
    pub rebuild: Option<String>,
    /// The backup, if that rebuild is a restore.
    pub restore: Option<PathBuf>,
    /// The Helm release is a rollback: start no rebuild, and cancel a running one.
    pub rollback: bool,
    /// Checks that a backup can be restored. May block.
    pub verify_backup: fn(&Path) -> Result<(), Error>,
}

impl RebuildRequest {
    /// Verifies the backup file, if a restore is requested.
    pub(crate) async fn check_file(&self) -> Result<(), Error> {
        let Some(file) = self.restore.clone() else {
            return Ok(());
        };
        log_line(&format!("verifying {}", file.display()));
        // Verify on another thread, so that a signal can end this process before it records anything.
        let verify = self.verify_backup;
        let verified = tokio::task::spawn_blocking(move || verify(&file)).await;
        verified.map_err(|error| Error::Failed(error.to_string()))?
    }
}

pub(crate) fn already_failed(rebuild: &str, why: &str) -> Error {
    let values = if rebuild.starts_with("recover") {
        "recover.id and recover.from"
    } else {
        "restore.id and restore.file"
    };
    Error::Failed(format!(
        "{rebuild} has failed and will not run again: {why}. Use a new id, or clear {values}"
    ))
}

/// Takes one step of the StatefulSet's rebuild, and returns [`Error::Retry`] while it is running. Once it has
/// ended, returns its failure, if any.
pub(crate) async fn advance(
    api: &KubeClient,
    records: &mut StateConfigMap<'_>,
    set: &StatefulSet,
    request: &RebuildRequest,
) -> Result<Option<Error>, Error> {
    let current = set.rebuild.as_ref().filter(|_| !request.rollback);
    records
        .cancel_rebuilds(set, current.map(|rebuild| rebuild.name.as_str()))
        .await?;
    let Some(rebuild) = &set.rebuild else {
        return Ok(None);
    };
    let name = &rebuild.name;
    let Some(progress) = records.progress(set, name).await? else {
        let progress = start(set, rebuild, request, records.stranded_pods(set)).await?;
        records.set_rebuild(name, progress).await?;
        return Err(Error::Retry(format!("{name} is requested")));
    };
    let message = match rebuild_plan::next_step(set, rebuild, &progress) {
        Step::Done => return Ok(progress.failure.map(|why| already_failed(name, &why))),
        Step::Wait(why) => return Err(retry_later(&set.with_pod_problem(&why))),
        Step::SaveProgress(progress) => {
            let message = match &progress.failure {
                Some(why) => why.clone(),
                None => format!("{} pods are left", progress.pending.len()),
            };
            records.set_rebuild(name, progress).await?;
            message
        }
        Step::Delete(pods) => {
            for pod in &pods {
                api.delete_pod(pod).await?;
            }
            let names: Vec<&str> = pods.iter().map(|pod| pod.name.as_str()).collect();
            format!("restarting {}", names.join(", "))
        }
    };
    Err(Error::Retry(format!("{name}: {message}")))
}

/// The initial progress record of a rebuild. A rebuild that must not run is recorded as failed, because its
/// pods cannot start without a record.
async fn start(
    set: &StatefulSet,
    rebuild: &Rebuild,
    request: &RebuildRequest,
    stranded: Option<Vec<String>>,
) -> Result<RebuildProgress, Error> {
    let stranded = stranded.filter(|_| rebuild.survivor.as_ref().is_some_and(|pod| set.is_ready(pod)));
    let rejoins = stranded.is_some();
    let pods = stranded.unwrap_or_else(|| set.desired_pods());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let progress = RebuildProgress {
        token: set.uid.clone(),
        pending: pods.clone(),
        pods,
        rejoins,
        started_us: u64::try_from(now.as_micros()).ok(),
        failure: None,
        reached: Vec::new(),
    };
    if request.rollback {
        return Ok(progress.failed("a rollback never starts a restore or a recovery"));
    }
    // Each Helm release has its own reconciler, and only the requesting release's has the backup file, so any
    // other reconciler waits.
    if request.rebuild.as_ref() != Some(&rebuild.name) {
        let name = &rebuild.name;
        return Err(retry_later(&format!("a newer reconciler must start {name}")));
    }
    Ok(match request.check_file().await {
        Ok(()) => progress,
        Err(why) => progress.failed(why.to_string()),
    })
}

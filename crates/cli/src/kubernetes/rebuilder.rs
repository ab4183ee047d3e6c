//! Starts, follows and ends a restore or a recovery. `rebuild` chooses the steps of one that is running.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use super::api::Api;
use super::installation::waiting;
use super::objects::{Rebuild, Set};
use super::progress::Progress;
use super::rebuild::{self, Step};
use super::records::Records;
use crate::exit::Failure;
use crate::output::note;
use crate::snapshot;

/// What the release that this process belongs to asks for.
#[derive(Debug, clap::Args)]
pub(super) struct Request {
    /// The restore or recovery that may be started, as the pod template names it
    #[arg(long, value_name = "NAME")]
    pub(super) rebuild: Option<String>,
    /// The file of that restore, which is verified before it starts
    #[arg(long, value_name = "FILE", requires = "rebuild")]
    restore: Option<PathBuf>,
    /// This is a rollback: start no restore or recovery, and cancel one that is running
    #[arg(long, conflicts_with = "rebuild")]
    pub(super) rollback: bool,
}

impl Request {
    /// Verifies the file of a restore.
    pub(super) async fn check_file(&self) -> Result<(), Failure> {
        let Some(file) = self.restore.clone() else {
            return Ok(());
        };
        note(&format!("verifying {}", file.display()));
        // On another thread, so that a signal ends this process before it records anything.
        let verified = tokio::task::spawn_blocking(move || snapshot::verify(&file)).await;
        verified.map_err(|error| Failure::Failed(error.to_string()))?
    }
}

/// The error of a request for a rebuild that has failed before.
pub(super) fn failure(rebuild: &str, why: &str) -> Failure {
    let values = match rebuild.starts_with("recover") {
        true => "recover.id and recover.from",
        false => "restore.id and restore.file",
    };
    Failure::Failed(format!(
        "{rebuild} has failed and will not run again: {why}. Use a new id, or clear {values}"
    ))
}

/// Takes one step, and ends with [`Failure::Unavailable`] while the StatefulSet's rebuild is running.
/// Afterwards, returns its failure, if it has failed.
pub(super) async fn advance(
    api: &Api,
    records: &mut Records<'_>,
    set: &Set,
    request: &Request,
) -> Result<Option<Failure>, Failure> {
    let current = set.rebuild.as_ref().filter(|_| !request.rollback);
    records
        .cancel_rebuilds(current.map(|rebuild| rebuild.name.as_str()))
        .await?;
    let Some(rebuild) = &set.rebuild else {
        return Ok(None);
    };
    let name = &rebuild.name;
    let Some(progress) = records.progress(set, name).await? else {
        let progress = start(set, rebuild, request).await?;
        records.set_progress(name, progress).await?;
        return Err(Failure::Unavailable(format!("{name} is requested")));
    };
    let line = match rebuild::next(set, rebuild, &progress) {
        Step::Done => return Ok(progress.failure.map(|why| failure(name, &why))),
        Step::Wait(why) => return Err(waiting(&set.explain(&why))),
        Step::Record(progress) => {
            let line = match &progress.failure {
                Some(why) => why.clone(),
                None => format!("{} pods are left", progress.pending.len()),
            };
            records.set_progress(name, progress).await?;
            line
        }
        Step::Delete(pods) => {
            for pod in &pods {
                api.delete_pod(pod).await?;
            }
            let names: Vec<&str> = pods.iter().map(|pod| pod.name.as_str()).collect();
            format!("restarting {}", names.join(", "))
        }
    };
    Err(Failure::Unavailable(format!("{name}: {line}")))
}

/// The first record of a rebuild. One that must not run is recorded as failed, because its pods cannot start
/// without a record.
async fn start(set: &Set, rebuild: &Rebuild, request: &Request) -> Result<Progress, Failure> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let progress = Progress {
        token: set.uid.clone(),
        pods: set.wanted(),
        pending: set.wanted(),
        started_us: u64::try_from(now.as_micros()).ok(),
        failure: None,
    };
    if request.rollback {
        return Ok(progress.failed("a rollback never starts a restore or a recovery"));
    }
    // Only the reconciler that came with these values has the file. The chart of 0.2.0 does not say which
    // that is.
    if request.rebuild.as_ref() != Some(&rebuild.name) && rebuild.name.contains('.') {
        return Err(waiting(&format!(
            "a newer reconciler must start {}",
            rebuild.name
        )));
    }
    Ok(match request.check_file().await {
        Ok(()) => progress,
        Err(why) => progress.failed(why.to_string()),
    })
}

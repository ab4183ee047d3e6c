//! `quorate kubernetes reconcile --check`, which is `helm test`.

use quorate_client::{Client, Error};
use quorate_types::NodeId;

use super::installation::{Cluster, waiting};
use super::objects::Set;
use super::plan::{self, Step};
use crate::exit::Failure;
use crate::output::note;

/// How a replica's warnings about the quota and about alarms begin.
const REJECTS_PUTS: &str = "puts are rejected";

pub(super) async fn run(client: &Client, set: &Set) -> Result<(), Failure> {
    let cluster = Cluster::read(client, set)
        .await
        .map_err(|failure| match failure {
            Failure::Unavailable(why) => Failure::Unavailable(set.explain(&why)),
            other => other,
        })?;
    let why = match plan::next(set, Ok(&cluster.members)) {
        Step::Done => None,
        Step::Wait(why) => Some(why),
        Step::Delete(pod) | Step::Evict(pod) => Some(format!("{} is outdated", pod.name)),
        Step::Approve(_) | Step::Change { .. } => Some("the members do not match the pods".to_owned()),
    };
    if let Some(why) = why {
        return Err(Failure::Failed(set.explain(&why)));
    }
    for member in cluster.members.iter().filter(|member| member.voter) {
        let status = client.cluster().status(NodeId(member.node_id)).await?;
        if let Some(warning) = status.warnings.iter().find(|text| text.starts_with(REJECTS_PUTS)) {
            return Err(Failure::Failed(format!("{}: {warning}", member.name)));
        }
    }
    backups(client, set).await?;
    note(&format!("all {} pods are ready, up-to-date voters", set.replicas));
    Ok(())
}

/// Fails if the backups, which log in as this process does, would be denied. Authentication outlives the
/// value that enabled it.
pub(super) async fn backups(client: &Client, set: &Set) -> Result<(), Failure> {
    if !set.has_backups {
        return Ok(());
    }
    // This call needs the same role as a backup, and is cheap.
    match client.cluster().pending_members().await {
        Ok(_) | Err(Error::Protocol { .. }) => Ok(()),
        Err(error @ Error::Denied { .. }) => Err(Failure::Failed(format!(
            "every backup will fail, because authentication is on: {error}; set auth.rootSecretName to a Secret \
             with root's password"
        ))),
        Err(error) => Err(waiting(&error.to_string())),
    }
}

//! The health check of `reconcile --check`, which `helm test` runs.

use quorate_client::Client;
use quorate_tls::{Secret, Secrets};
use quorate_types::NodeId;

use crate::cluster::Cluster;
use crate::connection::ClientSettings;
use crate::error::{Error, retry_later};
use crate::log::log_line;
use crate::plan::{self, Step};
use crate::stateful_set::StatefulSet;
use crate::target::Target;

/// How a replica's warnings about the quota and about alarms begin.
const PUTS_REJECTED_PREFIX: &str = "puts are rejected";

pub(crate) async fn run(
    connection: &dyn ClientSettings,
    client: &Client,
    set: &StatefulSet,
    target: &Target,
) -> Result<(), Error> {
    let cluster = match Cluster::read(connection, client, set, target).await {
        Err(Error::Retry(why)) => return Err(Error::Retry(set.with_pod_problem(&why))),
        cluster => cluster?,
    };
    let why = match plan::next_step(set, Ok(&cluster.members)) {
        Step::Done => None,
        Step::Wait(why) => Some(why),
        Step::Delete(pod) | Step::Evict(pod) => Some(format!("{} is outdated", pod.name)),
        Step::AllowJoin(_) | Step::ChangeMembers { .. } => Some("the members do not match the pods".into()),
    };
    if let Some(why) = why {
        return Err(Error::Failed(set.with_pod_problem(&why)));
    }
    for member in cluster.members.iter().filter(|member| member.voter) {
        let status = client.cluster().status(NodeId(member.node_id)).await;
        let status = status.map_err(|error| connection.convert_error(error))?;
        let mut warnings = status.warnings.iter();
        if let Some(warning) = warnings.find(|text| text.starts_with(PUTS_REJECTED_PREFIX)) {
            return Err(Error::Failed(format!("{}: {warning}", member.name)));
        }
    }
    log_line(&format!("all {} pods are ready, up-to-date voters", set.replicas));
    Ok(())
}

/// Asks for a retry until every replica has this process's secrets. The next step of a rotation is safe only then.
pub(crate) async fn wait_for_secrets(connection: &dyn ClientSettings, client: &Client) -> Result<(), Error> {
    let ids = Vec::from_iter(
        connection
            .cluster_secrets()?
            .iter()
            .flat_map(Secrets::iter)
            .map(Secret::id),
    );
    for member in client.members() {
        let status = client.cluster().status(NodeId(member.node_id)).await;
        let status = status.map_err(|error| retry_later(&error.to_string()))?;
        if !ids.is_empty() && !status.secrets.is_empty() && status.secrets != ids {
            let name = member.name;
            return Err(Error::Retry(format!(
                "waiting for Kubernetes to give {name} the changed Secret"
            )));
        }
    }
    Ok(())
}

//! Protects the replicas' PersistentVolumeClaims from Argo CD, and deletes the claims of removed members.

use serde_json::json;

use crate::api::KubeClient;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::log::log_line;
use crate::records::{Removal, StateConfigMap};
use crate::stateful_set::StatefulSet;

const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";
const KEEP_OPTIONS: [&str; 2] = ["Prune=false", "Delete=false"];

fn claim_name(pod: &str) -> String {
    format!("data-{pod}")
}

/// Annotates a pod's claim so that Argo CD never deletes it; its labels make Argo CD treat it as managed. The
/// claim template cannot carry the annotation, because it is immutable in an existing StatefulSet.
pub(crate) async fn protect_from_argo_cd(api: &KubeClient, pod: &str) -> Result<(), Error> {
    let name = claim_name(pod);
    let Some(claim) = api.claim(&name).await? else {
        return Ok(());
    };
    let present = claim["metadata"]["annotations"][SYNC_OPTIONS].as_str();
    let mut options: Vec<&str> = present.into_iter().flat_map(|text| text.split(',')).collect();
    let missing = Vec::from_iter(KEEP_OPTIONS.into_iter().filter(|keep| !options.contains(keep)));
    if missing.is_empty() {
        return Ok(());
    }
    options.extend(missing);
    let patch = json!({"metadata": {"annotations": {SYNC_OPTIONS: options.join(",")}}});
    api.patch_claim(&name, patch).await
}

/// Records, before a member is removed, that its claim must be deleted afterwards.
pub(crate) async fn record_removal(
    api: &KubeClient,
    records: &mut StateConfigMap<'_>,
    cluster: &Cluster,
    pod: &str,
) -> Result<(), Error> {
    let claim = api.claim(&claim_name(pod)).await?;
    let removal = Removal {
        cluster: cluster.id.clone(),
        claim: claim.and_then(|claim| claim["metadata"]["uid"].as_str().map(str::to_owned)),
    };
    records.set_removal(pod, Some(removal)).await
}

/// Deletes removed members' claims. After a scale-up, a pod with such data could not rejoin the cluster.
pub(crate) async fn delete_removed_claims(
    api: &KubeClient,
    records: &mut StateConfigMap<'_>,
    set: &StatefulSet,
    cluster: &Cluster,
) -> Result<(), Error> {
    for (pod, removal) in records.removals.clone() {
        if removal.cluster != cluster.id {
            records.set_removal(&pod, None).await?;
        } else if !cluster.has_joined(&pod) {
            let claim = claim_name(&pod);
            if api.delete_claim(&claim, removal.claim.as_deref()).await? {
                log_line(&format!("deleted the claim {claim} of a removed member"));
            }
            records.set_removal(&pod, None).await?;
        }
    }
    // If the StatefulSet did not shrink after all, a removed member's pod keeps its deleted claim alive and
    // can never join, so delete the pod.
    let non_members = set.pods.iter().filter(|pod| !cluster.has_joined(&pod.name));
    for pod in non_members.filter(|pod| pod.is_scheduled && !pod.is_terminating && !set.is_surplus(&pod.name))
    {
        let claim = api.claim(&claim_name(&pod.name)).await?;
        if claim.is_some_and(|claim| claim["metadata"]["deletionTimestamp"].is_string()) {
            api.delete_pod(pod).await?;
            let name = &pod.name;
            log_line(&format!("deleted {name}, so that it joins with a new volume"));
        }
    }
    Ok(())
}

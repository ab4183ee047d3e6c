//! The reconciler's persistent state, in the ConfigMap `NAME-rebuilds`: the progress of rebuilds (restores
//! and recoveries), and removals of members.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::api::KubeClient;
use crate::cancelled;
use crate::error::Error;
use crate::log::log_line;
use crate::progress::RebuildProgress;
use crate::stateful_set::StatefulSet;

const REMOVAL_PREFIX: &str = "removal.";

/// A member whose removal has been requested, and whose PersistentVolumeClaim has not been deleted yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removal {
    /// The id of the cluster that the member is removed from. If a recovery from quorum loss has since
    /// created a new cluster, the claim is kept, because it may hold the best copy of the data.
    pub(crate) cluster: String,
    /// The uid of the claim, if it was known.
    pub(crate) claim: Option<String>,
}

pub(crate) struct StateConfigMap<'a> {
    api: &'a KubeClient,
    name: String,
    /// The `resourceVersion` last seen. A write fails if the ConfigMap has changed since, so that an outgoing
    /// reconciler cannot overwrite the records of its replacement.
    version: Value,
    rebuilds: BTreeMap<String, RebuildProgress>,
    /// Keyed by pod name.
    pub(crate) removals: BTreeMap<String, Removal>,
}

impl<'a> StateConfigMap<'a> {
    pub(crate) async fn read(api: &'a KubeClient, set: &StatefulSet) -> Result<Self, Error> {
        let name = format!("{}-rebuilds", set.name);
        let map = api.config_map(&name).await?.unwrap_or_default();
        let (mut rebuilds, mut removals) = (BTreeMap::new(), BTreeMap::new());
        for (key, text) in map["data"].as_object().into_iter().flatten() {
            let text = text.as_str().unwrap_or_default();
            let invalid = |error| Error::Failed(format!("{key} in the ConfigMap {name} is invalid: {error}"));
            if let Some(pod) = key.strip_prefix(REMOVAL_PREFIX) {
                removals.insert(pod.to_owned(), serde_json::from_str(text).map_err(invalid)?);
            } else {
                rebuilds.insert(key.clone(), serde_json::from_str(text).map_err(invalid)?);
            }
        }
        Ok(Self {
            api,
            name,
            version: map["metadata"]["resourceVersion"].clone(),
            rebuilds,
            removals,
        })
    }

    /// The progress of a rebuild, whose name is `KEY.NAMESPACE` so that a record copied from another
    /// namespace does not match.
    ///
    /// Chart 0.2.0 used only `KEY`. Such a record of this StatefulSet is copied to the new name.
    pub(crate) async fn progress(
        &mut self,
        set: &StatefulSet,
        rebuild: &str,
    ) -> Result<Option<RebuildProgress>, Error> {
        // A record's `token` is the uid of the StatefulSet that it was written for.
        if !self.rebuilds.contains_key(rebuild)
            && let Some((key, _)) = rebuild.split_once('.')
            && let Some(earlier) = self.rebuilds.get(key).filter(|earlier| earlier.token == set.uid)
        {
            let progress = if earlier.is_running() {
                earlier.clone().failed("it was left unfinished")
            } else {
                earlier.clone()
            };
            self.set_rebuild(rebuild, progress).await?;
        }
        Ok(self.rebuilds.get(rebuild).cloned())
    }

    pub(crate) async fn set_rebuild(
        &mut self,
        rebuild: &str,
        progress: RebuildProgress,
    ) -> Result<(), Error> {
        self.write(rebuild, Some(json!(progress))).await?;
        self.rebuilds.insert(rebuild.to_owned(), progress);
        Ok(())
    }

    /// Cancels every running rebuild other than `except`, so that no pod acts on it at a later restart.
    /// Also records when the pods have recovered from an earlier cancellation.
    pub(crate) async fn cancel_rebuilds(
        &mut self,
        set: &StatefulSet,
        except: Option<&str>,
    ) -> Result<(), Error> {
        let all_are_ready = set.desired_pods().iter().all(|pod| set.is_ready(pod));
        for (name, mut progress) in self.rebuilds.clone() {
            if progress.is_running() && Some(name.as_str()) != except {
                let progress = cancelled::cancel(set, &name, progress);
                let line = format!(
                    "{name}: {}",
                    progress.failure.as_deref().unwrap_or("it has finished")
                );
                self.set_rebuild(&name, progress).await?;
                log_line(&line);
            } else if all_are_ready && !progress.reached.is_empty() {
                progress.reached.clear();
                self.set_rebuild(&name, progress).await?;
            }
        }
        Ok(())
    }

    /// The last rebuild that replaced any data, if it was cancelled and the pods have not recovered since.
    pub(crate) fn half_done_rebuild(&self, set: &StatefulSet) -> Option<(String, RebuildProgress)> {
        let effective = self.rebuilds.iter().filter(|(_, progress)| {
            progress.token == set.uid && (progress.failure.is_none() || !progress.reached.is_empty())
        });
        let (name, progress) = effective.max_by_key(|(_, progress)| progress.started_us)?;
        progress
            .failure
            .is_some()
            .then(|| (name.clone(), progress.clone()))
    }

    /// The pods that a recovery would return to the running cluster, instead of creating a new one.
    pub(crate) fn stranded_pods(&self, set: &StatefulSet) -> Option<Vec<String>> {
        cancelled::stranded_pods(set, &self.half_done_rebuild(set)?.1)
    }

    pub(crate) async fn set_removal(&mut self, pod: &str, removal: Option<Removal>) -> Result<(), Error> {
        let key = format!("{REMOVAL_PREFIX}{pod}");
        self.write(&key, removal.as_ref().map(|removal| json!(removal)))
            .await?;
        match removal {
            Some(removal) => self.removals.insert(pod.to_owned(), removal),
            None => self.removals.remove(pod),
        };
        Ok(())
    }

    async fn write(&mut self, key: &str, value: Option<Value>) -> Result<(), Error> {
        let data = Map::from_iter([(key.to_owned(), json!(value.map(|value| value.to_string())))]);
        let patch = json!({"metadata": {"resourceVersion": self.version}, "data": data});
        let map = self.api.patch_config_map(&self.name, patch).await?;
        self.version = map["metadata"]["resourceVersion"].clone();
        Ok(())
    }
}

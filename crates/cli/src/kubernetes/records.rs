//! What the reconciler remembers, in the ConfigMap `NAME-rebuilds`: the progress of rebuilds, and removals of
//! members.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::api::Api;
use super::objects::Set;
use super::progress::Progress;
use crate::exit::Failure;
use crate::output::note;

const REMOVAL_PREFIX: &str = "removal.";

/// A member whose removal has been requested, and whose claim has not been deleted yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Removal {
    /// Only this cluster can confirm the removal. After a recovery, the claim may hold the best copy of the
    /// data.
    pub(super) cluster: String,
    /// The uid of the claim, unless the Role of an earlier chart forbade reading it.
    pub(super) claim: Option<String>,
}

pub(super) struct Records<'a> {
    api: &'a Api,
    name: String,
    /// A write fails if the ConfigMap has changed since, so that a reconciler that is being replaced undoes
    /// nothing.
    version: Value,
    rebuilds: BTreeMap<String, Progress>,
    /// By the name of the pod.
    pub(super) removals: BTreeMap<String, Removal>,
}

impl<'a> Records<'a> {
    pub(super) async fn read(api: &'a Api, set: &Set) -> Result<Self, Failure> {
        let name = format!("{}-rebuilds", set.name);
        let map = api.config_map(&name).await?.unwrap_or_default();
        let (mut rebuilds, mut removals) = (BTreeMap::new(), BTreeMap::new());
        for (key, text) in map["data"].as_object().into_iter().flatten() {
            let text = text.as_str().unwrap_or_default();
            let invalid =
                |error| Failure::Failed(format!("{key} in the ConfigMap {name} is invalid: {error}"));
            match key.strip_prefix(REMOVAL_PREFIX) {
                Some(pod) => {
                    _ = removals.insert(pod.to_owned(), serde_json::from_str(text).map_err(invalid)?)
                }
                None => _ = rebuilds.insert(key.clone(), serde_json::from_str(text).map_err(invalid)?),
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

    /// The progress of a rebuild, whose name is `KEY.NAMESPACE`: what was copied from another namespace does
    /// not count.
    ///
    /// The chart of 0.2.0 named it `KEY`. If this StatefulSet has such a record, it is stored again under the
    /// new name.
    pub(super) async fn progress(&mut self, set: &Set, rebuild: &str) -> Result<Option<Progress>, Failure> {
        if !self.rebuilds.contains_key(rebuild)
            && let Some((key, _)) = rebuild.split_once('.')
            && let Some(earlier) = self.rebuilds.get(key).filter(|earlier| earlier.token == set.uid)
        {
            let progress = match earlier.is_running() {
                true => earlier.clone().failed("it was left unfinished"),
                false => earlier.clone(),
            };
            self.set_progress(rebuild, progress).await?;
        }
        Ok(self.rebuilds.get(rebuild).cloned())
    }

    pub(super) async fn set_progress(&mut self, rebuild: &str, progress: Progress) -> Result<(), Failure> {
        self.write(rebuild, Some(json!(progress))).await?;
        self.rebuilds.insert(rebuild.to_owned(), progress);
        Ok(())
    }

    /// Ends every running rebuild but one, so that no pod acts on it at a later restart.
    pub(super) async fn cancel_rebuilds(&mut self, except: Option<&str>) -> Result<(), Failure> {
        for (name, progress) in self.rebuilds.clone() {
            if progress.is_running() && Some(name.as_str()) != except {
                let why = format!(
                    "it was cancelled before it reached {}",
                    progress.pending.join(", ")
                );
                self.set_progress(&name, progress.failed(&why)).await?;
                note(&format!("{name}: {why}"));
            }
        }
        Ok(())
    }

    pub(super) async fn set_removal(&mut self, pod: &str, removal: Option<Removal>) -> Result<(), Failure> {
        let key = format!("{REMOVAL_PREFIX}{pod}");
        self.write(&key, removal.as_ref().map(|removal| json!(removal)))
            .await?;
        match removal {
            Some(removal) => self.removals.insert(pod.to_owned(), removal),
            None => self.removals.remove(pod),
        };
        Ok(())
    }

    async fn write(&mut self, key: &str, value: Option<Value>) -> Result<(), Failure> {
        let data = Map::from_iter([(key.to_owned(), json!(value.map(|value| value.to_string())))]);
        let patch = json!({"metadata": {"resourceVersion": self.version}, "data": data});
        let map = self.api.patch_config_map(&self.name, patch).await?;
        self.version = map["metadata"]["resourceVersion"].clone();
        Ok(())
    }
}

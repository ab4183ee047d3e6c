//! The stored progress of a rebuild: a restore from a backup, or a recovery from quorum loss.
//!
//! A pod's init container replaces its data only while the pod is listed in `pending`. A marker file would
//! not suffice: if the volume were lost, the pod would be restored again and forget writes that it has
//! acknowledged.

use serde::{Deserialize, Serialize};

/// A rebuild's record in the ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildProgress {
    /// The uid of the StatefulSet. It makes the id of a restored cluster differ between installations.
    pub(crate) token: String,
    /// The members of a restored cluster.
    pub(crate) pods: Vec<String>,
    /// The pods whose data has not been replaced yet. It is empty once the rebuild has finished or failed.
    pub(crate) pending: Vec<String>,
    /// When the rebuild started, in Unix microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) started_us: Option<u64>,
    /// Why the rebuild ended without finishing. A failed rebuild never continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// The pods whose data a cancelled rebuild may have replaced, until all pods are in one cluster again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) reached: Vec<String>,
    /// This recovery creates no cluster. `pods` are those that a cancelled rebuild has taken out of the running one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) rejoins: bool,
}

impl RebuildProgress {
    /// Parses the JSON that the reconciler stores in the ConfigMap.
    pub fn parse(text: &str) -> Result<Self, String> {
        serde_json::from_str(text)
            .map_err(|error| format!("the progress of the restore or recovery is invalid: {error}"))
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether the rebuild is running and has not replaced any pod's data yet.
    pub(crate) fn is_at_start(&self) -> bool {
        self.is_running() && self.pending == self.pods
    }

    pub(crate) fn failed(self, why: impl Into<String>) -> Self {
        Self {
            pending: Vec::new(),
            failure: Some(why.into()),
            ..self
        }
    }
}

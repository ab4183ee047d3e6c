//! The stored progress of a *rebuild*: a restore or a recovery, which replaces the data of every pod once.
//!
//! A pod's init container changes its data only while the pod is pending here. A marker on the volume alone
//! would be lost with the volume, and the pod would then be restored a second time, into a cluster whose
//! writes it has acknowledged.

use serde::{Deserialize, Serialize};

/// Release 0.2.0 reads and writes the first three fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The uid of the StatefulSet. It makes the id of a restored cluster differ between installations.
    pub(super) token: String,
    /// The members of a restored cluster.
    pub(super) pods: Vec<String>,
    /// The pods whose data has not been replaced yet. It is empty once the rebuild has finished or failed.
    pub(super) pending: Vec<String>,
    /// When the rebuild started, in Unix microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) started_us: Option<u64>,
    /// Why the rebuild ended without finishing. It never continues after that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<String>,
}

impl Progress {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        serde_json::from_str(text)
            .map_err(|error| format!("the progress of the restore or recovery is invalid: {error}"))
    }

    pub(super) fn is_running(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether no pod is known to have been changed.
    pub(super) fn is_at_start(&self) -> bool {
        self.is_running() && self.pending == self.pods
    }

    pub(super) fn failed(self, why: impl Into<String>) -> Self {
        Self {
            pending: Vec::new(),
            failure: Some(why.into()),
            ..self
        }
    }
}

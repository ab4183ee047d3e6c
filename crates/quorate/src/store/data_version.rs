//! The version of the program's data on which the cluster has agreed.

use super::error::StoreError;
use super::handle::KeyStore;
use super::peers::PeerState;
use super::snapshot::Snapshot;
use super::swap::Swap;
use super::table::Table;
use crate::health::reserved_keys;

/// Its one row has the empty key.
pub(crate) const DATA_VERSION: Table<u32> = Table::json([reserved_keys::DATA_VERSION, "", ""]);

impl Snapshot {
    /// The cluster's data version: 0 until [`KeyStore::raise_data_version`] is called.
    pub fn data_version(&self) -> Result<u32, StoreError> {
        Ok(self.get(DATA_VERSION, "")?.map_or(0, |row| row.value))
    }
}

impl KeyStore {
    /// Raises the cluster's data version to `version`, unless it is that high already. From then on, a build with a
    /// lower [`Builder::data_version`](crate::Builder::data_version) runs no leader code and writes nothing.
    ///
    /// Fails with [`StoreError::Invalid`] unless every member, also a learner, responds and supports `version`.
    pub async fn raise_data_version(&self, version: u32) -> Result<(), StoreError> {
        loop {
            let row = self.get(DATA_VERSION, "").await?;
            if row.as_ref().map_or(0, |row| row.value) >= version {
                return Ok(());
            }
            let checked = Box::pin(self.check_support(version)).await;
            checked.map_err(|why| {
                StoreError::Invalid(format!("cannot raise the data version to {version}: {why}"))
            })?;
            let raise = Swap::put(DATA_VERSION, "", row.as_ref(), &version)?;
            match self.swap(vec![raise]).await {
                Err(StoreError::Conflict) => {}
                result => return result.map(|()| tracing::info!(version, "raised the data version")),
            }
        }
    }

    /// A member that is rolled back just after its response does no harm: it is an older build after the raise.
    async fn check_support(&self, version: u32) -> Result<(), String> {
        let supported = self.health.state.borrow().supported_version;
        if supported < version {
            return Err(format!("this build supports only {supported}"));
        }
        let peers = self.ask_peers(|_, _| true).await;
        for (member, state) in peers.map_err(|error| error.to_string())? {
            let supported = match state {
                PeerState::Reported(report) => report.supported_version,
                PeerState::Absent => {
                    return Err(format!(
                        "the member {} does not respond; try again when it is ready, or remove it",
                        member.name
                    ));
                }
            };
            if supported < version {
                return Err(format!(
                    "the member {} supports only {supported}; upgrade it",
                    member.name
                ));
            }
        }
        Ok(())
    }
}

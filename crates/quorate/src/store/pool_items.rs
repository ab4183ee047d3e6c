//! The items and the policy of a pool, read in process.

use quorate_client::v1::{PoolItem, PoolPolicy};
use quorate_coordinator_api::in_process;

use super::snapshot::Snapshot;

impl Snapshot {
    /// An item of a pool, with its state and its owner. The owner may change at any time, so pass its token along.
    #[must_use]
    pub fn pool_item(&self, pool: &str, key: &str) -> Option<PoolItem> {
        in_process::pool_item(&self.0.pool(pool)?, key).filter(|item| !item.deleted)
    }

    /// The items of a pool whose keys start with `prefix`, in key order.
    ///
    /// A deleted item is among them, as `deleted` and stopping, until its handler has ended or its worker's session is over.
    pub fn pool_items(&self, pool: &str, prefix: &str) -> impl Iterator<Item = PoolItem> + use<'_> {
        let items = self.0.pool(pool).map(|pool| in_process::pool_items(pool, prefix));
        items.into_iter().flatten()
    }

    /// The policy in effect. A pool that does not exist has the defaults.
    #[must_use]
    pub fn pool_policy(&self, pool: &str) -> PoolPolicy {
        in_process::pool_policy(&self.0, pool)
    }
}

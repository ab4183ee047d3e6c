//! The items and the policy of a pool, read in process.

use quorate_client::v1::{PoolItem, PoolPolicy};
use quorate_coordinator_api::in_process;

use super::snapshot::Snapshot;

const PAGE_ROWS: u8 = 64;

impl Snapshot {
    /// An item of a pool, with its state and its owner. The owner may change at any time, so pass its token along.
    #[must_use]
    pub fn pool_item(&self, pool: &str, key: &str) -> Option<PoolItem> {
        self.listed_item(pool, key).filter(|item| !item.deleted)
    }

    pub(super) fn listed_item(&self, pool: &str, key: &str) -> Option<PoolItem> {
        let first = in_process::pool_items(&self.0, pool, key, 1).next();
        first.filter(|item| item.key == key)
    }

    /// The items of a pool whose keys start with `prefix`, in key order.
    ///
    /// A deleted item is among them, as `deleted` and stopping, until its handler has ended or its worker's session is over.
    pub fn pool_items(&self, pool: &str, prefix: &str) -> impl Iterator<Item = PoolItem> + use<'_> {
        in_process::pool_items(&self.0, pool, prefix, PAGE_ROWS)
    }

    /// The policy in effect. A pool that does not exist has the defaults.
    #[must_use]
    pub fn pool_policy(&self, pool: &str) -> PoolPolicy {
        in_process::pool_policy(&self.0, pool)
    }
}

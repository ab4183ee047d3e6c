//! The former names of renamed items.

use crate::catalog::{Catalog, CatalogStatus};
#[doc(hidden)]
pub use crate::write_request::DeduplicatedWrite as Numbered;

/// The former name of [`CatalogStatus`].
#[deprecated(note = "renamed to `CatalogStatus`")]
pub type CatalogStanding = CatalogStatus;

/// The former name of [`SnapshotDownload`](crate::snapshots::SnapshotDownload).
#[deprecated(note = "renamed to `SnapshotDownload`")]
pub type Saving = crate::snapshots::SnapshotDownload;

/// The former name of [`PendingWrite`](crate::writes::PendingWrite).
#[deprecated(note = "renamed to `PendingWrite`")]
pub type Answer<A> = crate::writes::PendingWrite<A>;

impl crate::ShardView {
    /// The former name of [`Self::is_searched_on_leader`].
    #[deprecated(since = "0.3.0", note = "renamed to `is_searched_on_leader`")]
    #[must_use]
    pub fn is_here(&self, segment_id: u64) -> bool {
        self.is_searched_on_leader(segment_id)
    }
}

impl Catalog {
    /// The former name of [`Self::status`].
    #[deprecated(note = "renamed to `status`")]
    #[must_use]
    pub fn standing(&self) -> CatalogStatus {
        self.status()
    }
}

impl crate::StaleRoot {
    /// The former name of [`Self::pinned_to`].
    #[deprecated(since = "0.3.0", note = "renamed to `pinned_to`")]
    #[must_use]
    pub fn at(&self, node: quorate_types::NodeId) -> Self {
        self.pinned_to(node)
    }
}

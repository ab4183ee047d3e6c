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

impl Catalog {
    /// The former name of [`Self::status`].
    #[deprecated(note = "renamed to `status`")]
    #[must_use]
    pub fn standing(&self) -> CatalogStatus {
        self.status()
    }
}

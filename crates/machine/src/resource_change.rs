//! Defines the [`ResourceChange`] that `quorate` re-exports. It forwards to the trait of the same name in
//! `quorate-coordinator`, on which `quorate` must not depend.

use quorate_coordinator::{Resource, ResourceKind};
use quorate_state::Change;

/// Reads a change from a watch or from the history as the change of an object, such as a collection.
pub trait ResourceChange {
    /// The kind of the object that changed; `None` for internal rows.
    fn kind(&self) -> Option<ResourceKind>;

    /// The object before the change; `None` when it was created, and for internal rows.
    fn resource_before(&self) -> Option<Resource>;

    /// The object after the change; `None` when it was deleted, and for internal rows.
    fn resource_after(&self) -> Option<Resource>;
}

impl ResourceChange for Change {
    fn kind(&self) -> Option<ResourceKind> {
        quorate_coordinator::ResourceChange::kind(self)
    }

    fn resource_before(&self) -> Option<Resource> {
        quorate_coordinator::ResourceChange::resource_before(self)
    }

    fn resource_after(&self) -> Option<Resource> {
        quorate_coordinator::ResourceChange::resource_after(self)
    }
}

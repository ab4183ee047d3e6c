//! [`Target`], the form in which Rust programs give and read a `v1::ItemTarget`.

use crate::v1::item_target::Kind;
use crate::v1::{ItemTarget, PoolItem};

/// Where an item of a pool must run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Target<'a> {
    /// The cluster chooses the worker.
    #[default]
    Any,
    /// Only on the worker of this name, which need not be present yet.
    Worker(&'a str),
    /// Nowhere, for this reason, which must not be empty. The cluster keeps its first 255 bytes.
    Wait(&'a str),
}

impl From<Target<'_>> for ItemTarget {
    fn from(target: Target<'_>) -> Self {
        let kind = match target {
            Target::Any => None,
            Target::Worker(name) => Some(Kind::Worker(name.to_owned())),
            Target::Wait(reason) => Some(Kind::Wait(reason.to_owned())),
        };
        Self { kind }
    }
}

impl<'a> From<&'a ItemTarget> for Target<'a> {
    fn from(target: &'a ItemTarget) -> Self {
        match &target.kind {
            None => Self::Any,
            Some(Kind::Worker(name)) => Self::Worker(name),
            Some(Kind::Wait(reason)) => Self::Wait(reason),
        }
    }
}

impl PoolItem {
    /// Where the item must run.
    #[must_use]
    pub fn target(&self) -> Target<'_> {
        self.target.as_ref().map_or(Target::Any, Target::from)
    }
}

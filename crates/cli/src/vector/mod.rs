//! The commands of the vector database, and its simulated workers.

pub(crate) mod catalog;
pub(crate) mod channel;
pub(crate) mod index;
pub(crate) mod load;
pub(crate) mod loaded;
pub(crate) mod placement;
pub(crate) mod resource_group;
pub(crate) mod segment;
pub(crate) mod selector;
pub(crate) mod simulated_workers;
pub(crate) mod watch;
pub(crate) mod workers;

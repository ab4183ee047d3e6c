//! The streams of worker sessions: keepalives, reports, and updates of assignments and segment maps.

mod notifier;
mod pending_updates;
pub(crate) mod registry;
pub(crate) mod stream;
mod update_batch;

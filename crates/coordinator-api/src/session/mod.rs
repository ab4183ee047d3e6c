//! The streams of worker sessions: keepalives, reports, and updates of assignments and shard views.

pub(crate) mod attachments;
mod notifier;
mod pending_updates;
pub(crate) mod stream;
mod update_batch;

//! The streams of worker sessions: keepalives, reports, and updates of assignments and segment maps.

pub(crate) mod crashes;
mod item_reports;
mod lifecycle;
mod notifier;
pub(crate) mod order_window;
mod pending_updates;
mod pool_orders;
pub(crate) mod pool_stream;
mod probes;
pub(crate) mod registry;
pub(crate) mod requests;
pub(crate) mod stream;
mod update_batch;

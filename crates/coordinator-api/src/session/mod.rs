//! The streams of worker sessions: keepalives, reports, and updates of assignments and segment maps.

mod lifecycle;
mod mass_breaks;
mod notifier;
pub(crate) mod order_window;
pub(crate) mod path_changes;
mod pending_updates;
mod pool_orders;
pub(crate) mod pool_stream;
mod probes;
pub(crate) mod registry;
pub(crate) mod requests;
mod short_grace;
pub(crate) mod stream;
mod update_batch;

//! Operates a Quorate StatefulSet: the work behind `quorate kubernetes`, which the Helm chart and the
//! kustomize manifests run.
//!
//! [`preflight`] runs before the StatefulSet changes, [`reconcile`] afterwards, and [`prepare`] in each pod's
//! init container. Each can be interrupted and run again. A *rebuild* replaces the data of every pod
//! once: from a backup (a restore), or from one surviving pod after quorum loss (a recovery).

mod api;
mod auth;
mod cancelled;
mod check;
mod claims;
mod cluster;
mod connection;
mod error;
mod iteration;
mod log;
mod plan;
pub mod preflight;
pub mod prepare;
mod progress;
mod rebuild;
mod rebuild_plan;
pub mod reconcile;
mod records;
mod stateful_set;
mod target;
mod viewer;

pub use connection::ClientSettings;
pub use error::Error;
pub use log::set_log;
pub use progress::RebuildProgress;
pub use rebuild::RebuildRequest;
pub use target::{Target, is_supported_size};

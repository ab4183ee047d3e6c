//! The state of a replica that exists from its start, before it is part of a cluster.

use std::sync::{Arc, OnceLock};

use quorate_host::CertificateExpiry;
use quorate_machine::StateImage;
use quorate_store::Store;
use quorate_types::Member;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::addresses::locator::Locator;
use super::bootstrap::Bootstrap;
use super::peer_server::call_connections::CallConnections;
use super::peer_server::report::ConsoleReporter;
use crate::base::config::ReplicaConfig;
use crate::base::damage::DamageStatus;
use crate::base::expiry::ExpiryReports;
use crate::base::fault::Faults;
use crate::base::leadership::{LeaderChange, Leadership};
use crate::base::metrics::Metrics;
use crate::base::profile::Timing;
use crate::base::pulse::Pulse;
use crate::base::secrets::SecretsReport;
use crate::base::tasks::TaskGroup;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::membership::log_comparison::LogComparison;
use crate::requests::read_index::contact::ContactMonitor;
use crate::state::memory::gauge::MemoryGauge;

pub(crate) struct ReplicaInner {
    pub(crate) config: ReplicaConfig,
    pub(crate) timing: Timing,
    pub(crate) bootstrap: Arc<Bootstrap>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) locator: Arc<Locator>,
    pub(crate) logs: Arc<LogComparison>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) memory: Arc<MemoryGauge>,
    pub(crate) faults: Faults,
    pub(crate) damage: watch::Sender<DamageStatus>,
    pub(crate) pulse: Pulse,
    pub(crate) started: Instant,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) contact: ContactMonitor,
    pub(crate) members: watch::Sender<Vec<Member>>,
    pub(crate) last_change: watch::Sender<Option<LeaderChange>>,
    pub(crate) reporter: ConsoleReporter,
    pub(crate) call_connections: CallConnections,
    pub(crate) expiries: ExpiryReports,
    pub(crate) auth_warnings: OnceLock<Vec<String>>,
    pub(crate) secrets: watch::Sender<SecretsReport>,
    pub(crate) certificates: OnceLock<Box<dyn Fn() -> Vec<CertificateExpiry> + Send + Sync>>,
    pub(crate) program_warnings: OnceLock<Box<dyn Fn(&StateImage) -> Vec<String> + Send + Sync>>,
    /// True while the embedding program could not work as the leader. `None` without a program.
    pub(crate) program_declines: watch::Sender<Option<bool>>,
    pub(crate) kv_watch_counter: OnceLock<Box<dyn Fn() -> usize + Send + Sync>>,
    /// True once the replica is about to stop, and so is no longer ready.
    pub(crate) stopping: watch::Sender<bool>,
    /// All tasks except the liveness listener.
    pub(crate) background_tasks: TaskGroup,
    /// The liveness listener, which stops last because peers interpret its closed port as a crash.
    pub(crate) liveness: TaskGroup,
    pub(crate) stopped: Mutex<bool>,
}

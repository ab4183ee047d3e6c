//! One running member of a Quorate cluster.
//!
//! - [`Replica::propose`] returns after a majority has the command on disk. A command is executed at most
//!   once for each request id. If there is no result, [`Unavailable`] tells whether the command may have been
//!   executed.
//! - [`Replica::read`] returns a state with every write that was acknowledged before the call.
//! - [`Replica::propose_anywhere`], [`Replica::read_anywhere`] and [`Replica::change_members_anywhere`] also
//!   work on a follower, which forwards them to the leader.
//! - [`Replica::watch`] delivers every change once and in order, and can be resumed on any replica.
//! - [`Replica::leadership`] tells who leads.
//!
//! A replica is given its sockets, clock and store, so that several can run in one process or in a
//! simulation.
//!
//! # Layers
//!
//! From the lowest to the highest. A module imports only from those before it, which `tests/layers` checks.
//!
//! | Module | Contents |
//! |---|---|
//! | `base` | Configuration, errors, metrics and other plain types |
//! | `state` | The applied state and its watchers |
//! | `consensus` | openraft, the peer transport, liveness, failover and the membership rules |
//! | `requests` | The proposer, batching, ReadIndex and forwarding |
//! | `services` | The leader's services: leases, timestamps, ids, members, planning and compaction |
//! | `backup`, `recover` | Backup files, recovery from a lost quorum, and forks of copied directories |
//! | `replica` | [`Replica`] itself: startup, the peer server and the status |

mod backup;
mod base;
mod consensus;
mod recover;
mod replica;
mod requests;
mod services;
mod state;

pub use backup::{
    Backup, BackupContents, BackupError, LoadedBackup, Restored, SealedBackup, cluster_of, inspect, restore,
};
pub use base::config::{
    AutoCompaction, ConfigError, Listeners, MemberConfig, NetworkAndClock, ReplicaConfig, SnapshotEvery,
};
pub use base::expiry::{Expired, Expiry};
pub use base::fault::Fault;
pub use base::leadership::{
    ChangeReason, ContactState, FailoverStep, Leader, LeaderChange, Leadership, Role,
};
pub use base::profile::{Profile, Timing, UnknownProfile};
pub use base::proposal_result::ProposalResult;
pub use base::secrets::SecretsReport;
pub use base::unavailable::Unavailable;
pub use consensus::failover::detector::SilenceDetector;
pub use consensus::failover::transfer::TransferError;
pub use consensus::health::fitness::Fitness;
pub use consensus::liveness::peer_table::LinkTotals;
pub use consensus::membership::{MemberChange, MemberError, Relocation};
pub use recover::fork::{ForkError, Forked};
pub use recover::{RecoverError, Recovered, Recovery};
pub use replica::bootstrap::repair::may_repair;
pub use replica::handle::{Replica, StaleRead};
pub use replica::reports::ReportError;
pub use replica::status::{PeerStatus, Readiness, Status};
pub use requests::forward::request_ids::{IssuedRequestId, RequestIds};
pub use services::leases::fenced::{FencedProgram, is_fenced, ordinary_lease_id};
pub use services::leases::request::HeartbeatOutcome;
pub use services::leases::request::{HolderEvent, HolderEventKind, KvLeaseTime};
pub use services::leases::sessions::{SessionGrant, Sessions};
pub use services::roles::RoleElections;
pub use services::timestamps::{ClockSkew, TimestampError};
pub use state::blocking::run_blocking;
pub use state::memory::monitor::ProcessMemory;
pub use state::memory::usage::default_quota;
pub use state::quota::KvSpace;
pub use state::watch::{WatchCancelled, Watcher};

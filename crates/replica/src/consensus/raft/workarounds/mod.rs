//! Workarounds for openraft 0.10.0-alpha.37. Check each of them when openraft is upgraded.
//!
//! | Problem | Workaround |
//! |---|---|
//! | An append response also counts for later requests | [`append_responses`] |
//! | An append can carry a later leader's commit position | [`commit_term`] |
//! | A leader does not step down for a higher vote that names it | [`uncast_votes`] |
//! | A new leader bisects each follower's log | [`voter_log`] |
//! | The log is purged by entry count only, not by size | [`log_size`] |
//! | A purge by entry count lowers the target index of a pending purge | [`log_size`] |
//! | A proposer is not told when its entries are appended | [`submit`] |
//! | A heartbeat's response waits for all earlier syncs | [`heartbeats`] |
//! | The election timeout runs while a vote is synced | [`disk_waits`] |
//! | The timer wakes an idle replica five times per heartbeat | [`ticks`] |
//! | Applying can overtake a queued snapshot | [`snapshot_install`] |
//! | A snapshot that ends inside the log moves the log's progress back | [`snapshot_install`] |
//!
//! These workarounds are in the code that they affect:
//!
//! | Problem | Workaround |
//! |---|---|
//! | Late responses to heartbeats and votes are discarded | `timeout` in [`super::runtime`] |
//! | An abandoned replication stream may read purged entries | `limited_get_log_entries` in [`super::log`] |
//! | Replication to a dead peer does not back off until a request is polled | `stream_append` in `transport::client` |
//! | A leader without a majority pauses heartbeats, but not replication | `replication_paused` in `transport::client` |
//! | A restart forgets the leader's lease, and any candidate can ask to bypass it | `failover::vote_gate` |
//! | A leadership transfer cannot be cancelled | `failover::transfer` |
//! | `initialize` makes every initial member campaign | `replica::bootstrap::first_entry` |

pub(crate) mod append_responses;
pub(crate) mod commit_term;
pub(crate) mod disk_waits;
pub(crate) mod heartbeats;
pub(crate) mod log_size;
pub(crate) mod snapshot_install;
pub(crate) mod submit;
pub(crate) mod ticks;
pub(crate) mod uncast_votes;
pub(crate) mod voter_log;

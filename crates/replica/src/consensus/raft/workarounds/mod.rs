//! Workarounds for openraft 0.10.2. Check each of them when openraft is upgraded. Delete one only if openraft's
//! source shows the fix, and its test passes without it.
//!
//! | Problem | Workaround |
//! |---|---|
//! | A leader does not step down for a higher vote that names it | [`uncast_votes`] |
//! | A new leader ignores where a voter's log ends, and bisects it | [`voter_log`] |
//! | The log is purged by entry count only, and a peer that hangs prevents every purge | [`log_size`] |
//! | A proposer is not told when its entries are appended | [`submit`] |
//! | A heartbeat's response waits whenever openraft waits for the disk | [`heartbeats`] |
//! | The election timeout runs while a vote is synced | [`disk_waits`] |
//! | A replication stream that is no longer polled can block a purge, and all of Raft | [`log_reads`] |
//! | A leader whose responses are only late falls silent, as if it had lost its majority | [`quiet_periods`] |
//!
//! These workarounds are in the code that they affect:
//!
//! | Problem | Workaround |
//! |---|---|
//! | A release build does not check that a read of the log starts at the requested index | `limited_get_log_entries` in [`super::log`] |
//! | A snapshot that fails stops Raft, even if the disk is only full | `raft::dropped_snapshot` |
//! | A start fails, or keeps a conflicting log, after a crash during the installation of a snapshot | [`quorate_store::finish_installation`] |
//! | A restart can forget the leader's lease, and any candidate can ask to bypass it | `failover::vote_gate` |
//! | A leadership transfer cannot be cancelled, and ends only with an election | `failover::transfer` |
//! | `initialize` makes every initial member campaign | `replica::bootstrap::first_entry` |

pub(crate) mod disk_waits;
pub(crate) mod heartbeats;
pub(crate) mod log_reads;
pub(crate) mod log_size;
pub(crate) mod quiet_periods;
pub(crate) mod submit;
pub(crate) mod uncast_votes;
pub(crate) mod voter_log;

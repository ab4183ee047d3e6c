//! Workarounds for openraft 0.10.0-alpha.37. Check each of them when openraft is upgraded.
//!
//! | Problem | Workaround |
//! |---|---|
//! | An append response also counts for later requests | [`append_responses`] |
//! | An append can carry a later leader's commit position | [`later_commit`] |
//! | A new leader bisects each follower's log | [`voter_log`] |
//! | The log is cut by entries only, not by bytes | [`log_size`] |
//! | An append is not reported | [`submit`] |
//!
//! These belong to the code that they affect:
//!
//! | Problem | Workaround |
//! |---|---|
//! | A late heartbeat response is discarded | `TIMEOUT_FACTOR` in [`super::runtime`] |
//! | Replication to a dead peer does not back off until a request is polled | `stream_append` in `transport::client` |
//! | A restart forgets the leader's lease, and any candidate can ask to bypass it | `failover::vote_gate` |
//! | A leadership transfer cannot be cancelled | `failover::transfer` |
//! | `initialize` makes every founder campaign | `replica::formation::first_entry` |

pub(crate) mod append_responses;
pub(crate) mod later_commit;
pub(crate) mod log_size;
pub(crate) mod submit;
pub(crate) mod voter_log;

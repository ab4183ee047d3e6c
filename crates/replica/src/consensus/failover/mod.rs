//! Failover: the ways in which a cluster changes its leader.
//!
//! - **Crash**: a dedicated TCP connection to the leader shows that its process is gone, and the
//!   followers start an election at once ([`crash`]).
//! - **Silence**: the failure [`detector`] suspects the leader, which leads to the same election. It also suspects
//!   a leader that [`super::health`] has found degraded.
//! - **Timeout**: openraft's own election with pre-vote, as the fallback.
//! - **Transfer** ([`transfer`]): on request, or at shutdown.
//!
//! All of them only decide when an ordinary Raft election starts, and no read relies on a lease. A wrong
//! report can therefore cause a needless election, but no lost entry or stale read (docs/safety.md).
//!
//! Two rules limit needless elections. A replica acts only on reports from a majority, including its own
//! ([`failure_reports`]). A voter ignores the leader lease only on its own evidence ([`vote_gate`]).

pub(crate) mod crash;
pub(crate) mod detector;
pub(crate) mod failure_reports;
pub(crate) mod observations;
pub(crate) mod quorum_check;
pub(crate) mod split_election;
pub(crate) mod timeline;
pub(crate) mod transfer;
pub(crate) mod vote_gate;
pub(crate) mod waits;

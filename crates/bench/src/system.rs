//! The interface between a failover round and the system under test, which is Quorate or etcd.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::checker::Anomalies;
use crate::error::BenchError;
use crate::fault::LeaderFault;
use crate::open_loop::WriteTarget;
use crate::record::WriteRecords;

/// A leader and its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The member index.
    pub leader: usize,
    /// The Raft term.
    pub term: u64,
}

pub(crate) trait SystemUnderTest: Send + Sync {
    fn name(&self) -> &str;

    /// Waits until all members are running, one is the leader, and the others have caught up with it.
    fn wait_until_stable(&self, max_wait: Duration) -> BoxFuture<'_, Result<Leadership, BenchError>>;

    /// Prepares a round, and returns the target of its writes.
    fn start_round(&self) -> BoxFuture<'_, Result<Arc<dyn WriteTarget>, BenchError>>;

    /// Injects `fault` at the member `leader`. Returns as soon as a signal is sent, but waits for a transfer
    /// to complete.
    fn inject(&self, fault: LeaderFault, leader: usize) -> BoxFuture<'_, Result<(), BenchError>>;

    /// Waits for the member's process to exit, if `fault` ends it. Returns immediately for other faults.
    fn wait_for_exit(&self, fault: LeaderFault, leader: usize) -> BoxFuture<'_, Result<(), BenchError>>;

    /// The phases by which the successor of `leadership` became leader, with their `CLOCK_MONOTONIC` times.
    /// Empty if the system does not report them.
    fn failover_phases(
        &self,
        leadership: Leadership,
    ) -> BoxFuture<'_, Result<Vec<(String, u64)>, BenchError>>;

    /// Restarts or resumes the member after the fault.
    fn restore(&self, fault: LeaderFault, leader: usize) -> Result<(), BenchError>;

    /// Checks the round's writes, and then deletes them.
    fn check<'a>(&'a self, records: &'a WriteRecords) -> BoxFuture<'a, Result<Anomalies, BenchError>>;

    fn pid(&self, member: usize) -> Option<u32>;

    fn stop(self: Box<Self>) -> BoxFuture<'static, ()>;
}

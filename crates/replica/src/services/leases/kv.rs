//! Renews etcd leases and reports their remaining TTL, on the leader.
//!
//! Each response, including "not found", comes after a ReadIndex round that began after the request arrived.

use std::sync::Arc;

use quorate_types::{NodeId, Term};
use tokio::time::Instant;

use super::lessor::Lessor;
use super::request::{LeaseRequest, LeaseStatus};
use crate::base::unavailable::Unavailable;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::state::applied::AppliedState;

#[derive(Clone)]
pub(crate) struct KvLeaseService {
    pub(crate) barrier: ReadBarrier,
    pub(crate) applied_state: AppliedState,
    pub(crate) lessor: Arc<Lessor>,
}

impl KvLeaseService {
    /// Waits for a ReadIndex round, and then serves `requests` in order.
    pub(crate) async fn call(
        &self,
        requests: &[LeaseRequest],
        deadline: Instant,
    ) -> Result<Vec<LeaseStatus>, Unavailable> {
        let arrived = Instant::now();
        self.barrier.wait(deadline).await?;
        self.serve_confirmed(requests, None, arrived)
    }

    /// Serves requests that arrived at `arrived`. The caller must have confirmed this replica's leadership
    /// since then, and waited for the commit index to be applied.
    pub(crate) fn serve_confirmed(
        &self,
        requests: &[LeaseRequest],
        forwarded_by: Option<NodeId>,
        arrived: Instant,
    ) -> Result<Vec<LeaseStatus>, Unavailable> {
        let (lessor, leases) = (&self.lessor, self.applied_state.image().kv_leases());
        let statuses = lessor.serve_confirmed(&leases, requests, forwarded_by, arrived);
        // This replica has not started its lease timers yet, or no longer leads.
        statuses.ok_or(Unavailable::NotLeader {
            term: Term(0),
            leader: None,
        })
    }
}

//! Renews etcd leases and reports their remaining TTL, on the leader.
//!
//! Each response, including "not found", comes after a read barrier that began after the request arrived.

use std::sync::Arc;
use std::time::Duration;

use quorate_types::{NodeId, Term};
use tokio::time::Instant;

use super::lessor::Lessor;
use crate::base::unavailable::Unavailable;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::state::applied::AppliedState;

/// What is asked about a lease, or told; how long it has is the answer to either.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseRequest {
    pub(crate) lease: i64,
    /// The client's connection that renews it, or that the news is of; 0 when it is not known.
    pub(crate) connection: u64,
    pub(crate) asked: Asked,
}

/// What is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asked {
    /// How long it has.
    Time,
    /// To renew it.
    Renew,
    /// Nothing: it was renewed by this connection at that moment.
    Kept { at: Instant },
    /// Nothing: the connection that kept it broke. Where its client is; 0 when it is not known.
    Broke { at: Instant, host: u64 },
    /// Nothing, and of no lease: a client on this host opened a keepalive stream and said nothing on it.
    Back { at: Instant, host: u64 },
}

/// What a replica knows of the keepers of etcd's leases, for whoever leads. See [`crate::Replica::keeper_news`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeeperNews {
    /// The client's connection: a number by chance, of its own for each connection; never 0.
    pub connection: u64,
    /// Where its client is, as a number; 0 when it is not known.
    pub host: u64,
    /// When it happened.
    pub at: Instant,
    /// What happened.
    pub what: KeeperNewsKind,
}

/// What happened on a connection of a client that keeps leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeeperNewsKind {
    /// It renewed this lease. Told again, because the leader is a new one.
    Kept(i64),
    /// It broke, and this lease was kept by it: the leader revokes the lease unless there is a sign of life within its grace.
    Broke(i64),
    /// A keepalive stream was opened on it and nothing was said: its client may keep whatever lease a connection from the same
    /// host kept before.
    Back,
}

impl KeeperNews {
    pub(crate) fn question(self) -> LeaseRequest {
        let Self {
            connection,
            host,
            at,
            what,
        } = self;
        let (lease, asked) = match what {
            KeeperNewsKind::Kept(lease) => (lease, Asked::Kept { at }),
            KeeperNewsKind::Broke(lease) => (lease, Asked::Broke { at, host }),
            KeeperNewsKind::Back => (0, Asked::Back { at, host }),
        };
        LeaseRequest {
            lease,
            connection,
            asked,
        }
    }
}

/// What is said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseStatus {
    Absent,
    Lives(KvLeaseTime),
    /// Its expiry is proposed: it is absent in a moment, or can be renewed again.
    Expiring,
}

/// How long a lease lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KvLeaseTime {
    /// When it is renewed, seconds.
    pub ttl_s: u64,
    /// Unless it is renewed.
    pub left: Duration,
}

/// Serves lease requests on the leader; cheap to clone.
#[derive(Clone)]
pub(crate) struct KvLeaseService {
    pub(crate) barrier: ReadBarrier,
    pub(crate) applied_state: AppliedState,
    pub(crate) leases: Arc<Lessor>,
}

impl KvLeaseService {
    /// Answers questions that arrived before this call, in their order.
    pub(crate) async fn ask(
        &self,
        questions: &[LeaseRequest],
        deadline: Instant,
    ) -> Result<Vec<LeaseStatus>, Unavailable> {
        let arrived = Instant::now();
        self.barrier.pass(deadline).await?;
        self.answer(questions, None, arrived)
    }

    /// The same for those that arrived then, once this replica is proven to have led since, and has applied what was committed by then.
    /// `via` is the follower that forwarded them.
    pub(crate) fn answer(
        &self,
        questions: &[LeaseRequest],
        via: Option<NodeId>,
        arrived: Instant,
    ) -> Result<Vec<LeaseStatus>, Unavailable> {
        let said = self
            .leases
            .answer(&self.applied_state.image().kv_leases(), questions, via, arrived);
        // It leads and has not claimed its duties yet, or does not lead any more.
        said.ok_or(Unavailable::NotLeader {
            term: Term(0),
            leader: None,
        })
    }
}

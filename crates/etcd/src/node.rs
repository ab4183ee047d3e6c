//! The services' interface to a replica.
//!
//! It is a small trait, so that tests can run the services on an in-memory state machine.

use std::future::Future;

use quorate_api::etcdserverpb::ResponseHeader;
use quorate_replica::machine::{Command, Image, Outcome, Reply, RequestId};
use quorate_replica::{KeeperNews, KvLeaseTime, KvSpace, Leadership, Replica, Unavailable};
use quorate_types::{ClusterId, NodeId, Revision, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

use crate::convert::signed;
use crate::error;

/// The replica operations that the etcd services use. Cheap to clone.
pub trait Node: Clone + Send + Sync + 'static {
    /// Proposes a command through the leader, and waits until this replica has applied it. A large result
    /// comes without its rows; see [`Image::complete`].
    fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome, Unavailable>> + Send;

    /// Like [`Self::propose`], with a proxy's request id. Proposals with the same id are executed at most
    /// once, across all replicas.
    fn propose_proxied(
        &self,
        command: Command,
        request: RequestId,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome, Unavailable>> + Send;

    /// A state that includes everything acknowledged anywhere before this call.
    fn read(&self, deadline: Instant) -> impl Future<Output = Result<Image, Unavailable>> + Send;

    /// The local state, which may be stale.
    fn read_stale(&self) -> Result<Image, Unavailable>;

    /// Whether etcd's authentication is on in the local state. Every request checks this, so it must be
    /// cheap.
    fn auth_is_on(&self) -> bool;

    /// Whether the local state is known to lack committed entries, as on a replica that is joining.
    fn is_behind(&self) -> bool;

    /// The quota and its usage in the local state. Every write checks this, so it must be cheap.
    fn space(&self) -> KvSpace;

    /// Renews a lease at the leader. Returns `None` if the lease does not exist. `connection` is the id of
    /// the client's connection, or 0.
    fn renew_lease(
        &self,
        connection: u64,
        lease: i64,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<KvLeaseTime>, Unavailable>> + Send;

    /// Reports an event on a lease holder's connection to the leader.
    fn keeper_news(
        &self,
        news: KeeperNews,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// Counts leases that were not revoked early, although their holders' connections broke.
    fn count_spared_leases(&self, leases: usize);

    /// A lease's remaining time, according to the leader. Returns `None` if the lease does not exist.
    fn lease_time(
        &self,
        lease: i64,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<KvLeaseTime>, Unavailable>> + Send;

    /// Subscribes to the revision of etcd's keys. A revision is announced once it can be read. Waits until
    /// the state is loaded.
    fn kv_revisions(&self) -> impl Future<Output = watch::Receiver<Revision>> + Send;

    /// Subscribes to leadership changes.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Whether this replica has been unable to reach a working leader for longer than a failover takes.
    fn leader_lost(&self) -> watch::Receiver<bool>;

    /// The ids and the term for this replica's response headers.
    fn stamp(&self) -> Stamp;
}

/// Proposes a command and waits for its result. Rejects a command that adds data while the quota is used up.
pub(crate) async fn propose<N: Node>(node: &N, command: Command, deadline: Instant) -> Result<Reply, Status> {
    if command.grows_kv() && node.space().is_full() {
        return Err(error::no_space());
    }
    let result = node.propose(command, deadline).await;
    result
        .map_err(|unavailable| error::unavailable(&unavailable))?
        .map_err(|rejection| error::rejected(&rejection))
}

/// The fields of a response header that identify the responding replica and its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The cluster.
    pub cluster: ClusterId,
    /// The replica.
    pub node: NodeId,
    /// The highest term that it has seen.
    pub term: Term,
}

impl Stamp {
    /// The header of a response at `revision`.
    pub(crate) fn header(&self, revision: Revision) -> ResponseHeader {
        // etcd's ids have 64 bits and are never 0, which its clients take for "unknown".
        #[allow(clippy::cast_possible_truncation)]
        let low = self.cluster.0 as u64;
        ResponseHeader {
            cluster_id: low.max(1),
            member_id: self.node.0,
            revision: signed(revision.0),
            raft_term: self.term.0,
        }
    }
}

impl Node for Replica {
    async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, Unavailable> {
        let (outcome, _) = self.propose_anywhere_bounded(command, deadline).await?;
        Ok(outcome)
    }

    async fn propose_proxied(
        &self,
        command: Command,
        request: RequestId,
        deadline: Instant,
    ) -> Result<Outcome, Unavailable> {
        Replica::propose_proxied(self, &command, request, deadline).await
    }

    async fn read(&self, deadline: Instant) -> Result<Image, Unavailable> {
        self.read_anywhere(deadline).await
    }

    fn read_stale(&self) -> Result<Image, Unavailable> {
        self.stale_image()
    }

    fn auth_is_on(&self) -> bool {
        self.kv_auth_is_on()
    }

    fn is_behind(&self) -> bool {
        Replica::is_behind(self)
    }

    fn space(&self) -> KvSpace {
        self.kv_space()
    }

    async fn renew_lease(
        &self,
        connection: u64,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        self.renew_kv_lease_by(connection, lease, deadline).await
    }

    async fn keeper_news(&self, report: KeeperNews, deadline: Instant) -> Result<(), Unavailable> {
        Replica::keeper_news(self, report, deadline).await
    }

    fn count_spared_leases(&self, leases: usize) {
        Replica::count_spared_leases(self, leases);
    }

    async fn lease_time(&self, lease: i64, deadline: Instant) -> Result<Option<KvLeaseTime>, Unavailable> {
        self.kv_lease_time(lease, deadline).await
    }

    async fn kv_revisions(&self) -> watch::Receiver<Revision> {
        Replica::kv_revisions(self).await
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        Replica::leadership(self)
    }

    fn leader_lost(&self) -> watch::Receiver<bool> {
        Replica::leader_lost(self)
    }

    fn stamp(&self) -> Stamp {
        let (cluster, node) = self.identity().unwrap_or_default();
        let term = self.leadership().borrow().term;
        Stamp { cluster, node, term }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_identifies_the_responding_replica() {
        let cases = [
            (0x0123_4567_89ab_cdef_0fed_cba9_8765_4321, 0x0fed_cba9_8765_4321),
            (u128::MAX, u64::MAX),
            (1 << 64, 1),
            (0, 1),
        ];
        for (cluster, want) in cases {
            let stamp = Stamp {
                cluster: ClusterId(cluster),
                node: NodeId(3),
                term: Term(7),
            };
            let header = ResponseHeader {
                cluster_id: want,
                member_id: 3,
                revision: 5,
                raft_term: 7,
            };
            assert_eq!(stamp.header(Revision(5)), header, "{cluster:x}");
        }
    }
}

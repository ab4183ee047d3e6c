//! The services' interface to a replica.
//!
//! It is a small trait, so that tests can run the services on an in-memory state machine.

use quorate_api::etcdserverpb::ResponseHeader;
use quorate_kv::KvCommand;
use quorate_machine::{Command, Outcome, Reply, RequestId, StateImage};
use quorate_replica::{FencedProgram, HolderEvent, KvLeaseTime, KvSpace, Leadership, Replica, Unavailable};
use quorate_types::Revision;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

use crate::convert::header::HeaderFields;
use crate::error;

/// The replica operations that the etcd services use. Cheap to clone.
pub(crate) trait ReplicaApi: Clone + Send + Sync + 'static {
    /// Proposes a command through the leader, and waits until this replica has applied it. A large result
    /// comes without its key-value pairs, which the caller then reads with [`StateImage::fill_rows`].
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

    /// A linearizable read: a view of the state with every write acknowledged anywhere before this call.
    fn read(&self, deadline: Instant) -> impl Future<Output = Result<StateImage, Unavailable>> + Send;

    /// The local state, which may be stale.
    fn read_stale(&self) -> Result<StateImage, Unavailable>;

    /// Whether authentication is on in the local state. Every request checks this, so it must be cheap.
    fn auth_is_on(&self) -> bool;

    /// Subscribes to the changes of users and roles, and of whether authentication is on.
    fn auth_changes(&self) -> Result<watch::Receiver<Revision>, Unavailable>;

    /// Whether the local state is known to lack committed entries, as on a replica that is joining.
    fn is_behind(&self) -> bool;

    /// The quota and its usage in the local state. Every write checks this, so it must be cheap.
    fn space(&self) -> KvSpace;

    /// Waits until this replica has freed the history that compactions have dropped.
    fn wait_for_physical_compaction(&self) -> impl Future<Output = ()> + Send;

    /// Renews a lease at the leader. Returns `None` if the lease does not exist. `connection` is the id of
    /// the client's connection, or 0 if the renewal is not tied to one.
    fn renew_lease(
        &self,
        connection: u64,
        lease: i64,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<KvLeaseTime>, Unavailable>> + Send;

    /// Reports an event on a lease holder's connection to the leader.
    fn report_holder_event(
        &self,
        event: HolderEvent,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// Reports to the leader that a live client waits for a key of a fenced program's `lease`.
    fn report_standby(
        &self,
        lease: i64,
        standby: Option<FencedProgram>,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// Adds to the metric of leases that were not revoked early, although their holders' connections broke.
    fn count_spared_leases(&self, leases: usize);

    /// A lease's remaining time, according to the leader. Returns `None` if the lease does not exist.
    fn lease_time(
        &self,
        lease: i64,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<KvLeaseTime>, Unavailable>> + Send;

    /// Subscribes to the current revision of the key-value store. A revision is announced once it can be
    /// read. Waits until the state is loaded.
    fn kv_revisions(&self) -> impl Future<Output = watch::Receiver<Revision>> + Send;

    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Subscribes to whether this replica has had no working leader for longer than a failover takes.
    fn leader_lost(&self) -> watch::Receiver<bool>;

    fn header_fields(&self) -> HeaderFields;

    fn header(&self, revision: Revision) -> ResponseHeader {
        self.header_fields().header(revision)
    }

    /// [`Self::read_stale`], with etcd's error.
    fn local_image(&self) -> Result<StateImage, Status> {
        self.read_stale().map_err(error::unavailable)
    }
}

/// Proposes a command and waits for its result. Rejects a command that adds data while the quota is used up.
pub(crate) async fn propose<R: ReplicaApi>(
    replica: &R,
    command: Command,
    deadline: Instant,
) -> Result<Reply, Status> {
    if command.as_kv().is_some_and(KvCommand::grows_store) && replica.space().is_full() {
        return Err(error::no_space());
    }
    let result = replica.propose(command, deadline).await;
    result.map_err(error::unavailable)?.map_err(error::rejected)
}

impl ReplicaApi for Replica {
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

    async fn read(&self, deadline: Instant) -> Result<StateImage, Unavailable> {
        self.read_anywhere(deadline).await
    }

    fn read_stale(&self) -> Result<StateImage, Unavailable> {
        self.stale_image()
    }

    fn auth_changes(&self) -> Result<watch::Receiver<Revision>, Unavailable> {
        self.kv_auth_changes()
    }

    fn auth_is_on(&self) -> bool {
        self.kv_auth_is_on()
    }

    fn is_behind(&self) -> bool {
        Replica::is_behind(self)
    }

    fn space(&self) -> KvSpace {
        let mut space = self.kv_space();
        // For etcd's clients, either alarm is a quota that is used up.
        if self.has_memory_alarm() || self.has_disk_alarm() {
            space.quota_bytes = space.quota_bytes.min(space.taken_bytes);
        }
        space
    }

    async fn wait_for_physical_compaction(&self) {
        Replica::wait_for_physical_compaction(self).await;
    }

    async fn renew_lease(
        &self,
        connection: u64,
        lease: i64,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        self.renew_kv_lease_by(connection, lease, deadline).await
    }

    async fn report_holder_event(&self, event: HolderEvent, deadline: Instant) -> Result<(), Unavailable> {
        Replica::report_holder_event(self, event, deadline).await
    }

    async fn report_standby(
        &self,
        lease: i64,
        standby: Option<FencedProgram>,
        deadline: Instant,
    ) -> Result<(), Unavailable> {
        Replica::report_standby(self, lease, standby, deadline).await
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

    fn header_fields(&self) -> HeaderFields {
        let (cluster, node) = self.identity().unwrap_or_default();
        let term = self.leadership().borrow().term;
        HeaderFields { cluster, node, term }
    }
}

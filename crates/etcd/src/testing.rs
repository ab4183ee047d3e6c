//! Test helpers: request builders, and an in-memory replica.

mod admin_api;
mod concurrency;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::etcdserverpb::compare::TargetUnion;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader,
    TxnRequest,
};
use quorate_kv::KvCommand;
use quorate_machine::{Command, Machine, Outcome, RequestId, StateImage};
use quorate_replica::{FencedProgram, HolderEvent, KvLeaseTime, KvSpace, Leader, Leadership, Unavailable};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::{ClusterId, Index, NodeId, Revision, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::convert::header::HeaderFields;
use crate::convert::request::{self as convert, Limits};
use crate::replica_api::ReplicaApi;

pub(crate) use admin_api::membership;
pub(crate) use concurrency::LockFixture;

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// The header of a [`TestReplica`]'s response.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        cluster_id: 7,
        member_id: 2,
        revision,
        raft_term: 3,
    })
}

/// The code and message of a failed call.
pub(crate) fn error_of<T>(response: Result<T, Status>) -> (Code, String) {
    let status = response.map(drop).expect_err("the call fails");
    failure(status.code(), status.message())
}

/// An expected value of [`error_of`].
pub(crate) fn failure(code: Code, text: &str) -> (Code, String) {
    (code, text.to_owned())
}

pub(crate) fn get_request(key: &str) -> RangeRequest {
    RangeRequest {
        key: bytes(key),
        ..RangeRequest::default()
    }
}

pub(crate) fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: bytes(key),
        value: bytes(value),
        ..PutRequest::default()
    }
}

pub(crate) fn delete_request(key: &str, range_end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: bytes(key),
        range_end: bytes(range_end),
        prev_kv: false,
    }
}

pub(crate) fn compaction(revision: i64) -> CompactionRequest {
    let physical = false;
    CompactionRequest { revision, physical }
}

pub(crate) fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

pub(crate) fn get(key: &str) -> RequestOp {
    op(Request::RequestRange(get_request(key)))
}

pub(crate) fn put(key: &str) -> RequestOp {
    op(Request::RequestPut(put_request(key, "v")))
}

pub(crate) fn delete(key: &str, range_end: &str) -> RequestOp {
    op(Request::RequestDeleteRange(delete_request(key, range_end)))
}

/// A nested transaction that succeeds if all keys in `absent` are missing.
pub(crate) fn txn(absent: &[&str], success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
    op(Request::RequestTxn(TxnRequest {
        compare: absent.iter().map(|key| is_absent(key)).collect(),
        success,
        failure,
    }))
}

/// The compare with which Milvus checks that a key is absent.
pub(crate) fn is_absent(key: &str) -> Compare {
    Compare {
        key: bytes(key),
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    }
}

pub(crate) fn put_command(key: &str, value: &str) -> Command {
    convert::put(put_request(key, value), Limits::DEFAULT).unwrap()
}

pub(crate) fn delete_command(key: &str, range_end: &str) -> Command {
    convert::delete(delete_request(key, range_end), Limits::DEFAULT).unwrap()
}

pub(crate) fn txn_command(success: Vec<RequestOp>) -> Command {
    let request = TxnRequest {
        success,
        ..TxnRequest::default()
    };
    convert::txn(request, Limits::DEFAULT).unwrap()
}

/// A single in-memory state machine, without Raft or a log.
#[derive(Clone)]
pub(crate) struct TestReplica {
    inner: Arc<Mutex<Inner>>,
    revision: watch::Sender<Revision>,
    auth_revision: watch::Sender<Revision>,
    leadership: watch::Sender<Leadership>,
    leader_lost: watch::Sender<bool>,
}

struct Inner {
    machine: Machine,
    next_index: Index,
    failure: Option<Unavailable>,
    /// The stale state that local reads see until the next linearizable read, if the replica lags.
    lagging: Option<StateImage>,
    is_behind: bool,
    /// The reports about lease holders that the leader has received.
    holder_events: Vec<HolderEvent>,
    spared_leases: usize,
    kv_quota_bytes: u64,
    cluster: admin_api::State,
}

impl TestReplica {
    /// Creates a replica at the highest feature level, at which all commands are supported.
    pub(crate) fn new() -> Self {
        let replica = Self::at_first_feature_level();
        let level = FEATURE_LEVEL_MAX;
        replica
            .apply(&Command::RaiseFeatureLevel { level })
            .expect("the replica is available")
            .unwrap();
        replica
    }

    fn at_first_feature_level() -> Self {
        let inner = Inner {
            machine: Machine::genesis(),
            next_index: Index(0),
            failure: None,
            lagging: None,
            is_behind: false,
            holder_events: Vec::new(),
            spared_leases: 0,
            kv_quota_bytes: u64::MAX,
            cluster: admin_api::State::default(),
        };
        let replica = Self {
            inner: Arc::new(Mutex::new(inner)),
            revision: watch::Sender::default(),
            auth_revision: watch::Sender::default(),
            leadership: watch::Sender::default(),
            leader_lost: watch::Sender::default(),
        };
        replica.set_has_leader(true);
        replica
    }

    pub(crate) fn set_has_leader(&self, has_leader: bool) {
        let leader = || Leader {
            node: NodeId(2),
            client_address: "b:2379".to_owned(),
        };
        self.leadership.send_replace(Leadership {
            term: Term(3),
            leader: has_leader.then(leader),
            is_me: has_leader,
            serving: has_leader,
        });
    }

    /// Simulates that no leader has been reachable for longer than a failover takes.
    pub(crate) fn lose_leader(&self) {
        self.set_has_leader(false);
        self.leader_lost.send_replace(true);
    }

    pub(crate) fn start_next_term(&self) {
        let Term(term) = self.leadership.borrow().term;
        self.set_has_leader(true);
        self.leadership
            .send_modify(|current| current.term = Term(term + 1));
    }

    pub(crate) fn image(&self) -> StateImage {
        self.with(|inner| inner.machine.image())
    }

    /// A new replica that is restored from a snapshot of this one.
    pub(crate) fn via_snapshot(&self) -> Self {
        let records = self.image().snapshot_records().map(Ok::<_, Infallible>);
        let machine = Machine::restore(records).expect("the snapshot decodes");
        let next = self.with(|inner| inner.next_index);
        let restored = Self::at_first_feature_level();
        restored.with(|inner| (inner.machine, inner.next_index) = (machine, next));
        restored.revision.send_replace(restored.image().kv_revision());
        restored
    }

    /// Executes commands that must succeed, and notifies the subscribers of the new revision.
    pub(crate) fn apply_all(&self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            let outcome = self.execute(&command).expect("the replica is available");
            outcome.expect("the command is accepted");
        }
        self.publish_revision();
    }

    /// Writes keys, each in a revision of its own.
    pub(crate) fn put(&self, keys: &[(&str, &str)]) {
        self.apply_all(keys.iter().map(|(key, value)| put_command(key, value)));
    }

    pub(crate) fn grant_leases(&self, leases: &[i64]) {
        self.apply_all(
            leases
                .iter()
                .map(|&lease| Command::Kv(KvCommand::GrantLease { lease, ttl_s: 60 })),
        );
    }

    pub(crate) fn compact(&self, revision: u64) {
        self.apply_all([Command::Kv(KvCommand::Compact { revision })]);
    }

    /// Executes a command, and notifies the subscribers of the new revision.
    pub(crate) fn apply(&self, command: &Command) -> Result<Outcome, Unavailable> {
        let outcome = self.execute(command);
        self.publish_revision();
        outcome
    }

    pub(crate) fn publish_revision(&self) {
        let auth = self.image().kv_auth().rows_revision();
        self.auth_revision
            .send_if_modified(|known| std::mem::replace(known, auth) != auth);
        self.revision.send_replace(self.image().kv_revision());
    }

    pub(crate) fn fail_with(&self, unavailable: Unavailable) {
        self.with(|inner| inner.failure = Some(unavailable));
    }

    pub(crate) fn fail_without_leader(&self) {
        let (term, leader) = (Term(3), None);
        self.fail_with(Unavailable::NotLeader { term, leader });
    }

    /// Freezes what local reads see until the next linearizable read.
    pub(crate) fn start_lagging(&self, knows_it_lags: bool) {
        let image = self.image();
        self.with(|inner| (inner.lagging, inner.is_behind) = (Some(image), knows_it_lags));
    }

    fn lagging_image(&self) -> StateImage {
        self.with(|inner| inner.lagging.clone())
            .unwrap_or_else(|| self.image())
    }

    pub(crate) fn stop_failing(&self) {
        self.with(|inner| inner.failure = None);
    }

    /// The reports about lease holders, and the number of leases whose early revocation was skipped.
    pub(crate) fn holder_events(&self) -> (Vec<HolderEvent>, usize) {
        self.with(|inner| (inner.holder_events.clone(), inner.spared_leases))
    }

    pub(crate) fn has_compacted_history(&self) -> bool {
        self.with(|inner| inner.machine.has_compacted_history())
    }

    /// Sets the quota to the current usage plus `bytes`.
    pub(crate) fn set_free_quota(&self, bytes: u64) {
        let used = self.image().kv_bytes();
        self.with(|inner| inner.kv_quota_bytes = used + bytes);
    }

    fn with<T>(&self, act: impl FnOnce(&mut Inner) -> T) -> T {
        act(&mut self.inner.lock())
    }

    /// Like [`Self::with`], but fails with the injected error if there is one.
    fn with_available<T>(&self, act: impl FnOnce(&mut Inner) -> T) -> Result<T, Unavailable> {
        self.with(|inner| inner.failure.clone().map_or_else(|| Ok(act(inner)), Err))
    }

    /// A lease's remaining time. Leases never expire here.
    fn time_left(&self, lease: i64) -> Result<Option<KvLeaseTime>, Unavailable> {
        self.with_available(|inner| {
            inner.machine.image().kv_lease(lease).map(|lease| KvLeaseTime {
                ttl_s: lease.ttl_s,
                left: Duration::from_millis(lease.ttl_s * 1_000 - 1),
            })
        })
    }

    /// Executes a command without publishing the new revision.
    pub(crate) fn execute(&self, command: &Command) -> Result<Outcome, Unavailable> {
        self.execute_with(command, None)
    }

    fn execute_with(&self, command: &Command, request: Option<RequestId>) -> Result<Outcome, Unavailable> {
        self.with_available(|inner| {
            let entry = command.encode(1, request);
            let applied = inner.machine.apply(inner.next_index, &entry);
            inner.next_index = Index(inner.next_index.0 + 1);
            applied.expect("the entry decodes").outcome
        })
    }
}

impl ReplicaApi for TestReplica {
    async fn propose(&self, command: Command, _: Instant) -> Result<Outcome, Unavailable> {
        self.apply(&command)
    }

    async fn propose_proxied(
        &self,
        command: Command,
        id: RequestId,
        _: Instant,
    ) -> Result<Outcome, Unavailable> {
        if let Err(rejection) = self.execute(&Command::RegisterClient { client: id.client })? {
            return Ok(Err(rejection));
        }
        let outcome = self.execute_with(&command, Some(id));
        self.publish_revision();
        outcome
    }

    async fn read(&self, _: Instant) -> Result<StateImage, Unavailable> {
        self.with_available(|inner| {
            (inner.lagging, inner.is_behind) = (None, false);
            inner.machine.image()
        })
    }

    async fn renew_lease(&self, _: u64, lease: i64, _: Instant) -> Result<Option<KvLeaseTime>, Unavailable> {
        // Like a real replica, delay the renewal until there is a leader.
        let mut leadership = self.leadership.subscribe();
        let _ = leadership.wait_for(|current| current.leader.is_some()).await;
        self.time_left(lease)
    }

    async fn report_holder_event(&self, report: HolderEvent, _: Instant) -> Result<(), Unavailable> {
        self.with_available(|inner| inner.holder_events.push(report))
    }

    async fn report_standby(&self, _: i64, _: Option<FencedProgram>, _: Instant) -> Result<(), Unavailable> {
        self.with_available(|_| ())
    }

    fn count_spared_leases(&self, leases: usize) {
        self.with(|inner| inner.spared_leases += leases);
    }

    async fn lease_time(&self, lease: i64, _: Instant) -> Result<Option<KvLeaseTime>, Unavailable> {
        self.time_left(lease)
    }

    fn read_stale(&self) -> Result<StateImage, Unavailable> {
        Ok(self.lagging_image())
    }

    fn auth_changes(&self) -> Result<watch::Receiver<Revision>, Unavailable> {
        Ok(self.auth_revision.subscribe())
    }

    fn auth_is_on(&self) -> bool {
        self.lagging_image().kv_auth().is_on()
    }

    fn is_behind(&self) -> bool {
        self.with(|inner| inner.is_behind)
    }

    fn space(&self) -> KvSpace {
        KvSpace {
            taken_bytes: self.image().kv_bytes(),
            quota_bytes: self.with(|inner| inner.kv_quota_bytes),
        }
    }

    async fn wait_for_physical_compaction(&self) {
        while self.has_compacted_history() {
            let _freed = self.with(|inner| inner.machine.free_compacted(1_024));
        }
    }

    async fn kv_revisions(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn leader_lost(&self) -> watch::Receiver<bool> {
        self.leader_lost.subscribe()
    }

    fn header_fields(&self) -> HeaderFields {
        HeaderFields {
            cluster: ClusterId(7),
            node: NodeId(2),
            term: Term(3),
        }
    }
}

//! Worker sessions. Each has a lease, and an epoch that fences its predecessors.
//!
//! At most one session of each kind and name is live, and opening a session replaces the worker's live one.
//! Every new session has a larger epoch, so a receiver that remembers the largest epoch it has seen can
//! reject requests from any predecessor. Renewals never enter the log: the leader keeps the lease timers.

use std::collections::BTreeMap;

use prost::Message;
use quorate_format::v1;
use quorate_state::{
    Page, PageRequest, Rows, STORED_ROW_DECODES, ScopedName, Table, TableTag, code_key, coded_enum, feature,
    stored_row, stored_struct,
};
use quorate_types::{Epoch, LogTime};

use crate::object_id::{LeaseId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;

pub(crate) const SESSIONS: Table<LeaseId, Session> = Table::new(TableTag::Session);
pub(crate) const BY_WORKER: Table<ScopedName<WorkerKind>, LeaseId> = Table::new(TableTag::SessionWorker);

/// The key in [`Worker::capacity`] with which a worker promises to give up its work before its session can expire.
pub const STRICT_CAPACITY: &str = "quorate.strict";
/// The capacity that is 1 for a pool's worker that stops its items by its own clock: rule 6 of pool.proto.
pub const DEADLINE_CAPACITY: &str = "quorate.deadline";
/// The key in [`Worker::capacity`] with which a pool's worker asks for copies.
pub const PREPARES_CAPACITY: &str = "quorate.prepares";
/// The capacity that is 1 for a worker that reports when a promoted copy has taken its token.
pub const REPORTS_TAKEOVER_CAPACITY: &str = "quorate.reports-takeover";
/// The capacity that a restore, a recovery or a fork gives the workers of pools. They belong to the old cluster.
pub(crate) const RESTORED_CAPACITY: &str = "quorate.restored";

coded_enum! {
    /// The kind of a worker.
    WorkerKind {
        Proxy = 1 => "proxy",
        QueryNode = 2 => "query node",
        DataNode = 3 => "data node",
        IndexNode = 4 => "index node",
    }
}

code_key!(WorkerKind);

/// A worker's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Worker {
    /// The kind of worker.
    pub kind: WorkerKind,
    /// The name, which is unique among the live sessions of its kind.
    pub name: String,
    /// The `host:port` of the worker's service.
    pub address: String,
    /// The failure domain it runs in; may be empty.
    pub zone: String,
    /// The resource group that the worker asks to join; may be empty.
    pub resource_group: String,
    /// The worker's capacity, as a map from a resource name of its choice to an amount.
    pub capacity: BTreeMap<String, u64>,
}

impl Worker {
    /// Whether the worker can prepare an item without owning it.
    pub fn prepares(&self) -> bool {
        self.capacity.get(PREPARES_CAPACITY) == Some(&1)
    }

    /// Whether the worker stops its items before its session can expire.
    pub fn keeps_deadline(&self) -> bool {
        self.capacity.get(DEADLINE_CAPACITY) == Some(&1)
    }

    /// Whether the worker's work may move early after an apparent crash. Any other worker stops at its deadline, and is
    /// waited for, because a closed connection does not prove a crash.
    pub fn allows_overlap(&self) -> bool {
        !self.is_strict() && !self.keeps_deadline()
    }

    /// Whether the worker keeps its deadline, and inherits no work from a former session of its name.
    pub fn is_strict(&self) -> bool {
        self.capacity.get(STRICT_CAPACITY) == Some(&1)
    }
}

/// A live session.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Session {
    /// The session id, which is also its lease id.
    pub id: LeaseId,
    /// The fencing token.
    pub epoch: Epoch,
    pub worker: Worker,
    pub ttl_ms: u64,
    pub opened_at: LogTime,
    /// The worker id under which it accepts assignments; `None` for a proxy, and below feature level 5.
    pub work_as: Option<WorkerId>,
}

impl Session {
    /// Whether the worker's items may move only after its report, its close or the expiry of its whole TTL. Such a
    /// worker inherits no id, so its id names its lease even after the session has ended.
    pub fn is_strict(&self, feature_level: u32) -> bool {
        feature_level >= feature::POOLS
            && self.worker.is_strict()
            && self.work_as == Some(WorkerId(self.id.0))
    }

    /// Whether the worker's items wait until it has stopped them or its lease has expired, as long as it may be alive.
    pub fn is_awaited(&self, feature_level: u32) -> bool {
        self.is_strict(feature_level)
            || (feature_level >= feature::WORKER_DEADLINES && self.worker.keeps_deadline())
    }

    /// The worker id, or the session id if the session has no worker id.
    pub fn worker_or_session_id(&self) -> WorkerId {
        self.work_as.unwrap_or(WorkerId(self.id.0))
    }
}

stored_row! {
    Session <=> v1::SessionRow { epoch, worker, ttl_ms; opened_at_ms: opened_at, worker_id: work_as }
    key LeaseId = id => [id];
}

stored_struct! {
    Worker <=> v1::Worker { kind, name, address, zone, resource_group, capacity }
}

/// One field of [`v1::SessionRow`]. Every keepalive reads it, and the others would need allocations.
#[derive(Message)]
struct EpochField {
    #[prost(uint64, tag = "1")]
    epoch: u64,
}

pub(crate) fn epoch_of(rows: &impl Rows, id: LeaseId) -> Option<Epoch> {
    let row = EpochField::decode(rows.value(&SESSIONS.key(id))?).expect(STORED_ROW_DECODES);
    Some(Epoch(row.epoch))
}

pub(crate) fn is_live(rows: &impl Rows, id: LeaseId, epoch: Epoch) -> bool {
    epoch_of(rows, id) == Some(epoch)
}

/// Returns the session that a request names. Rejects it if it has ended or has another epoch.
pub(crate) fn require_live(rows: &impl Rows, id: LeaseId, epoch: Epoch) -> Result<Session, Rejection> {
    let session = get(rows, id);
    // In test builds only, a planted bug skips the epoch check to prove that the tests notice.
    quorate_types::planted_bug!(EpochNotChecked => if let Some(session) = session {
        return Ok(session);
    });
    let session = session.filter(|session| session.epoch == epoch);
    session.ok_or(Rejection::SessionFenced { session: id, epoch })
}

pub(crate) fn get(rows: &impl Rows, id: LeaseId) -> Option<Session> {
    SESSIONS.get(rows, id)
}

pub(crate) fn of_worker(rows: &impl Rows, kind: WorkerKind, name: &str) -> Option<Session> {
    get(rows, BY_WORKER.get(rows, (kind, name))?)
}

pub(crate) fn of_kind<R: Rows>(rows: &R, kind: WorkerKind) -> impl Iterator<Item = Session> + use<'_, R> {
    BY_WORKER
        .scan(rows, BY_WORKER.prefix(kind), None)
        .filter_map(|(_, id)| get(rows, id))
}

pub(crate) fn list(
    rows: &impl Rows,
    kind: Option<WorkerKind>,
    page: &PageRequest,
) -> Result<Page<Session>, Rejection> {
    let prefix = match kind {
        Some(kind) => BY_WORKER.prefix(kind),
        None => BY_WORKER.table_prefix(),
    };
    page.read(BY_WORKER, rows, prefix, |id| {
        SESSIONS
            .get(rows, id)
            .expect("the index refers to an existing session")
    })
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Session> {
    SESSIONS.decode(key, value)
}

pub(crate) fn decode_index_row(key: &[u8], value: &[u8]) -> Option<LeaseId> {
    BY_WORKER.decode(key, value)
}

pub(crate) fn worker_key(session: &Session) -> Vec<u8> {
    BY_WORKER.key((session.worker.kind, &session.worker.name))
}

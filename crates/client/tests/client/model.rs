//! A small model of the state that all replicas share. It executes each request id once, and records all
//! requests.

use std::collections::BTreeMap;

use quorate_api::status_with_detail;
use quorate_api::v1::error_detail::Kind;
use quorate_api::v1::{self, Reason};
use tonic::{Code, Status};

/// The replicated state, and statistics for the tests' assertions.
#[derive(Debug, Default)]
pub(crate) struct Model {
    clients: BTreeMap<Vec<u8>, ClientRecord>,
    /// Client and sequence of each execution, in order.
    pub(crate) executed: Vec<(Vec<u8>, u64)>,
    /// How often each database name was created.
    pub(crate) created: BTreeMap<String, u32>,
    pub(crate) received_ids: Vec<v1::RequestId>,
    /// The most results that were cached for one client at any time.
    pub(crate) cached_results_max: usize,
    pub(crate) result_cache_size: u32,
    last_allocated_id: u64,
    /// Epochs of the live sessions, by id.
    pub(crate) sessions: BTreeMap<u64, u64>,
    pub(crate) sessions_opened: u64,
    pub(crate) open_streams: u32,
    /// How often the number of open session streams fell to zero.
    pub(crate) times_without_stream: u32,
    pub(crate) streams_opened: u32,
    pub(crate) resume_within_ms: u64,
    pub(crate) probes: u32,
    pub(crate) holds_forwarded_calls: tokio::sync::watch::Sender<bool>,
    pub(crate) history: Vec<v1::WatchResponse>,
    pub(crate) compacted_below: u64,
    pub(crate) collections: Vec<String>,
}

#[derive(Debug, Default)]
struct ClientRecord {
    /// The client's lowest pending sequence number. Results below it are discarded.
    floor: u64,
    results: BTreeMap<u64, WriteResult>,
}

#[derive(Debug, Clone)]
pub(crate) enum WriteResult {
    Ids(v1::AllocIdResponse),
    Database(v1::CreateDatabaseResponse),
    Rejected(Reason),
}

pub(crate) enum WriteOp {
    Ids(u64),
    Database(String),
}

impl Model {
    pub(crate) fn register(&mut self, client: &[u8]) {
        self.clients.entry(client.to_vec()).or_default();
    }

    /// Evicts all clients, which then have to register again.
    pub(crate) fn evict_clients(&mut self) {
        self.clients.clear();
    }

    pub(crate) fn execute(&mut self, id: Option<v1::RequestId>, op: &WriteOp) -> Result<WriteResult, Status> {
        let id = id.expect("every write has a request id");
        self.received_ids.push(id.clone());
        let Some(client_record) = self.clients.get_mut(&id.client_id) else {
            return Err(rejected(Reason::ClientUnknown));
        };
        client_record.floor = client_record.floor.max(id.floor);
        client_record.results = client_record.results.split_off(&client_record.floor);
        if id.sequence < client_record.floor {
            return Err(rejected(Reason::RequestForgotten));
        }
        if let Some(result) = client_record.results.get(&id.sequence) {
            return Ok(result.clone());
        }
        let result = match op {
            WriteOp::Ids(count) => {
                self.last_allocated_id += count;
                WriteResult::Ids(v1::AllocIdResponse {
                    first: self.last_allocated_id - count + 1,
                    count: *count,
                })
            }
            WriteOp::Database(name) if name == "taken" => WriteResult::Rejected(Reason::DatabaseExists),
            WriteOp::Database(name) => {
                *self.created.entry(name.clone()).or_default() += 1;
                WriteResult::Database(v1::CreateDatabaseResponse {
                    database_id: self.executed.len() as u64,
                })
            }
        };
        client_record.results.insert(id.sequence, result.clone());
        self.cached_results_max = self.cached_results_max.max(client_record.results.len());
        self.executed.push((id.client_id, id.sequence));
        Ok(result)
    }
}

pub(crate) fn rejected(reason: Reason) -> Status {
    let reason = reason.into();
    status_with_detail(
        Code::Aborted,
        "rejected by the script",
        Kind::Refused(v1::Refused {
            reason,
            milvus_code: 7,
        }),
    )
}

pub(crate) fn overloaded(retry_after_ms: u32) -> Status {
    status_with_detail(
        Code::ResourceExhausted,
        "busy",
        Kind::Overloaded(v1::Overloaded { retry_after_ms }),
    )
}

pub(crate) fn not_leader(leader: Option<v1::LeaderHint>) -> Status {
    let code = if leader.is_some() {
        Code::FailedPrecondition
    } else {
        Code::Unavailable
    };
    status_with_detail(code, "not the leader", Kind::NotLeader(v1::NotLeader { leader }))
}

pub(crate) fn address(node: u64) -> String {
    format!("q{node}:2379")
}

pub(crate) fn hint(node: u64, term: u64) -> v1::LeaderHint {
    v1::LeaderHint {
        node_id: node,
        address: address(node),
        term,
    }
}

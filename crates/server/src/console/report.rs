//! The status report that a replica sends to the web console of every replica, including its own.

use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use quorate_api::v1;
use quorate_replica::{Readiness, Replica, ReportError};
use quorate_types::Member;
use tokio::time::Instant;

use super::history::{History, Sample};
use super::workers;
use crate::environment::{ProgramHooks, SessionStreamLookup};
use crate::status_message;

/// Replicas of different versions exchange this message: add fields, and never reuse a tag.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Report {
    /// The same status that `quorate status` receives.
    #[prost(message, required, tag = "1")]
    pub(super) status: v1::StatusResponse,
    /// Absent while the replica is ready.
    #[prost(string, optional, tag = "2")]
    pub(super) not_ready_because: Option<String>,
    #[prost(uint64, tag = "3")]
    pub(super) kv_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub(super) kv_quota_bytes: u64,
    #[prost(message, repeated, tag = "5")]
    pub(super) samples: Vec<Sample>,
    #[prost(message, repeated, tag = "6")]
    pub(super) leader_changes: Vec<v1::LeaderChange>,
    /// The ids of the displayed sessions, and of those in pools, that have no open stream. Only the leader reports them.
    #[prost(uint64, repeated, tag = "7")]
    pub(super) disconnected_sessions: Vec<u64>,
    /// The state of the embedding program, opaque here.
    #[prost(bytes = "vec", optional, tag = "8")]
    pub(super) program: Option<Vec<u8>>,
    /// The socket address on which the replica serves its console. Empty if it serves none.
    #[prost(string, tag = "9")]
    pub(super) console_listener: String,
}

/// Requests the state of the program that embeds `member`.
pub async fn program_report_of(replica: &Replica, member: &Member) -> Result<Vec<u8>, ReportError> {
    let report = Report::decode(&replica.report_of(member).await?[..]);
    let report = report.map_err(|error| ReportError::Unreachable(error.to_string()))?;
    // A member without a state is starting or has stopped.
    report
        .program
        .filter(|program| !program.is_empty())
        .ok_or(ReportError::Busy)
}

pub(super) struct Reporter<'a> {
    pub(super) replica: Replica,
    pub(super) session_stream_lookup: &'a SessionStreamLookup,
    pub(super) program: &'a ProgramHooks,
    pub(super) history: Mutex<History>,
    pub(super) listener: Option<&'a str>,
}

impl Reporter<'_> {
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    pub(super) fn report(&self) -> Report {
        let (status, space) = (self.replica.status(), self.replica.kv_space());
        let image = self.replica.stale_image().ok();
        let program = Some(image.as_ref().map(&self.program.report).unwrap_or_default());
        let mut sessions = Vec::new();
        if let Some(image) = image.filter(|_| status.leadership.is_me) {
            sessions.extend(
                workers::listed_sessions(&image)
                    .iter()
                    .map(|session| session.id.0),
            );
            for pool in image.pools() {
                sessions.extend(pool.workers().filter_map(|worker| Some(worker.session?.0)));
            }
        }
        sessions.retain(|session| !(self.session_stream_lookup)(*session));
        let history = self.history();
        Report {
            status: status_message::status(&status),
            not_ready_because: match self.replica.readiness() {
                Readiness::Ready => None,
                Readiness::NotReady { why } => Some(why),
            },
            kv_bytes: space.taken_bytes,
            kv_quota_bytes: space.quota_bytes,
            console_listener: self.listener.unwrap_or_default().to_owned(),
            samples: history.samples(Instant::now()),
            leader_changes: history.leader_changes(),
            disconnected_sessions: sessions,
            program,
        }
    }
}

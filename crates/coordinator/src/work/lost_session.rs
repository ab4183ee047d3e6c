//! The record of a session that ended without being closed.

use quorate_format::v1;
use quorate_state::stored_struct;
use quorate_types::{Epoch, LogTime};

use super::failure::{Failure, Fault, LASTED_MS, elapsed_ms};
use super::progress::WorkerProgress;
use super::row::Assignment;
use crate::session::Session;

/// How a session ended. Its items are marked in batches, as they are reclaimed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Crash {
    pub(crate) name: String,
    pub(crate) epoch: Epoch,
    pub(crate) opened_at: LogTime,
    pub(crate) at: LogTime,
    /// The number of items that may have caused it.
    pub(crate) involved: u64,
    pub(crate) ttl_ms: u64,
    /// The items that were not ready, and how many of them were being retried apart.
    pub(crate) loading: u64,
    pub(crate) loading_apart: u64,
    pub(crate) progress: Option<WorkerProgress>,

    // Only feature level 13 sets the rest.
    /// The suspects have so many earlier interruptions, and runs younger than `witness_ms`.
    pub(crate) most: u32,
    pub(crate) witness_ms: u64,
    pub(crate) suspects: u64,
    /// Whether there is one suspect, and no other run is as likely a cause.
    pub(crate) has_culprit: bool,
}

impl Crash {
    pub(crate) fn new(session: &Session, at: LogTime) -> Self {
        Self {
            name: session.worker.name.clone(),
            epoch: session.epoch,
            opened_at: session.opened_at,
            ttl_ms: session.ttl_ms,
            at,
            ..Self::default()
        }
    }

    /// A time before the process ended. Its replacement can join up to a TTL before the session ends.
    pub(crate) fn alive_at(&self, run: &Assignment) -> LogTime {
        let renewed_at = LogTime(self.at.0.saturating_sub(self.ttl_ms));
        let seen_at = renewed_at.max(self.opened_at).max(run.ready_at);
        seen_at.min(LogTime(self.at.0.saturating_sub(1)))
    }

    pub(crate) fn age_ms(&self, run: &Assignment) -> u64 {
        elapsed_ms(run.ready_at, self.at) * u64::from(run.is_served(self.epoch))
    }

    pub(crate) fn involves(&self, run: &Assignment) -> bool {
        !run.release && (run.is_pending(self.epoch) || self.age_ms(run) < LASTED_MS)
    }

    pub(crate) fn failure(&self, age_ms: u64) -> Failure<'_> {
        Failure {
            worker: &self.name,
            fault: Fault::Crashed,
            why: "its worker was gone before it was done",
            at: self.at,
            age_ms,
            alone: self.involved == 1,
        }
    }
}

stored_struct! {
    Crash <=> v1::WorkerCrash {
        name, epoch, involved, ttl_ms, loading, loading_apart, progress, most, suspects, has_culprit, witness_ms;
        opened_at_ms: opened_at, at_ms: at
    }
}

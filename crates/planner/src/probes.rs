//! Tracks which workers have just responded. A copy may have become ready long before its worker froze.

use std::collections::{BTreeMap, BTreeSet};

use quorate_coordinator::LeaseId;
use quorate_types::LogTime;

/// A response counts for this long.
const FRESH_MS: u64 = 500;
/// After this time, moves look for another target, and the probe is repeated.
const TIMEOUT_MS: u64 = 1_000;

#[derive(Debug, Clone, Copy)]
enum Probe {
    Sent {
        first_at: LogTime,
        last_at: LogTime,
    },
    /// The response has arrived since the last run.
    Arrived,
    Responded {
        at: LogTime,
    },
}

/// The probes of one pool, by session.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    sessions: BTreeMap<LeaseId, Probe>,
    to_send: BTreeSet<LeaseId>,
}

impl Probes {
    pub(crate) fn record_response(&mut self, session: LeaseId) {
        if let Some(probe) = self.sessions.get_mut(&session) {
            *probe = Probe::Arrived;
        }
    }

    /// Begins a run: dates new responses, drops old ones, and repeats the probes that got none.
    pub(crate) fn advance(&mut self, now: LogTime, is_live: impl Fn(LeaseId) -> bool) {
        self.sessions.retain(|session, probe| {
            match probe {
                _ if !is_live(*session) => return false,
                Probe::Responded { at } => return now.0 < at.0 + FRESH_MS,
                Probe::Arrived => *probe = Probe::Responded { at: now },
                Probe::Sent { last_at, .. } if now.0 >= last_at.0 + TIMEOUT_MS => {
                    *last_at = now;
                    self.to_send.insert(*session);
                }
                Probe::Sent { .. } => {}
            }
            true
        });
    }

    /// Whether the session has just responded. If not, it is probed.
    pub(crate) fn confirm(&mut self, session: LeaseId, now: LogTime) -> bool {
        let probe = self.sessions.entry(session).or_insert_with(|| {
            self.to_send.insert(session);
            Probe::Sent {
                first_at: now,
                last_at: now,
            }
        });
        matches!(probe, Probe::Responded { .. })
    }

    pub(crate) fn is_silent(&self, session: LeaseId, now: LogTime) -> bool {
        matches!(self.sessions.get(&session), Some(Probe::Sent { first_at, .. }) if now.0 >= first_at.0 + TIMEOUT_MS)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    pub(crate) fn take_unsent(&mut self) -> Vec<LeaseId> {
        Vec::from_iter(std::mem::take(&mut self.to_send))
    }
}

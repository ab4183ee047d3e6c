//! The stored state of elected roles. Each is an active/standby service whose one active host, the holder,
//! is elected from its candidates. A grant is one holder's tenure, identified by a fencing token.

use std::cmp::Reverse;

use bytes::Bytes;

use quorate_format::v1;
use quorate_state::{Rows, Table, TableTag, stored_messages, stored_row};

use super::command::RoleStatus;

pub(crate) const ROLES: Table<String, ElectedRole> = Table::new(TableTag::Role);
pub(crate) const COUNTERS: Table<(), RoleCounters> = Table::new(TableTag::RoleCounters);

/// A role and its candidates.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ElectedRole {
    /// The name of the role.
    pub name: String,
    /// The candidates, newest first. The holder is one of them.
    pub candidates: Vec<RoleCandidate>,
    /// `None` while the role is vacant.
    pub holder: Option<RoleHolder>,
    /// The id of the candidate that is preferred as the next holder; empty for none.
    pub successor: Bytes,
    /// When an eligible candidate first asked for the vacant role.
    pub(crate) vacancy_requested_ms: Option<u64>,
}

stored_messages! {
    /// A candidate for a role.
    #[derive(Hash)]
    RoleCandidate {
        /// 16 random bytes.
        id: Bytes,
        name: String,
        priority: u32,
        ttl_ms: u64,
        /// How long the candidate waits before it preempts a lower-priority holder; `None` for never.
        preempt_after_ms: Option<u64>,
        /// When the candidate became eligible; `None` while it is not.
        eligible_since_ms: Option<u64>,
        /// The sequence number of its latest accepted heartbeat.
        sequence: u64,
    }
    /// The grant of a role. Heartbeats do not renew a `revoked` grant.
    #[derive(Hash)]
    RoleHolder { candidate: Bytes, token: u64, since_ms: u64, stop_requested: bool, revoked: bool }
}

/// The counters that outlive the roles.
#[derive(Default, PartialEq)]
pub(crate) struct RoleCounters {
    /// The highest fencing token so far.
    pub(crate) last_token: u64,
    /// Rises whenever any role's holder changes or is asked to stop.
    pub(crate) holder_changes: u64,
    /// The id of the cluster whose grants are valid. A restore changes the cluster id, and the new id is
    /// recorded here once all earlier grants have expired. Empty until an id is first recorded.
    pub(crate) grants_cluster: Bytes,
}

impl ElectedRole {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// The candidate with this id.
    pub fn candidate(&self, id: &Bytes) -> Option<&RoleCandidate> {
        self.candidates.iter().find(|candidate| candidate.id == *id)
    }

    /// The candidate that holds the role.
    pub fn holding_candidate(&self) -> Option<&RoleCandidate> {
        self.candidate(&self.holder.as_ref()?.candidate)
    }

    /// The grant, if this candidate holds it.
    pub fn grant_of(&self, id: &Bytes) -> Option<&RoleHolder> {
        self.holder.as_ref().filter(|holder| holder.candidate == *id)
    }

    /// The eligible candidates other than the holder, by priority. Among equals the newest is first, so that
    /// a restarted candidate comes before its dead predecessor.
    pub fn standbys(&self) -> Vec<&RoleCandidate> {
        let is_standby = |candidate: &&RoleCandidate| {
            candidate.eligible_since_ms.is_some() && self.grant_of(&candidate.id).is_none()
        };
        let mut standbys: Vec<_> = self.candidates.iter().filter(is_standby).collect();
        standbys.sort_by_key(|standby| Reverse(standby.priority));
        standbys
    }

    /// The status of the role, as a candidate other than the holder sees it.
    pub fn status(&self) -> RoleStatus {
        self.holder
            .as_ref()
            .map_or_else(RoleStatus::default, |holder| RoleStatus {
                token: holder.token,
                holds: false,
                stop_requested: holder.stop_requested,
                revoked: holder.revoked,
            })
    }

    pub(crate) fn request_stop(&mut self, successor: Bytes, revoke: bool) {
        self.successor = successor;
        if let Some(holder) = &mut self.holder {
            holder.stop_requested = true;
            holder.revoked |= revoke;
        }
    }

    pub(crate) fn remove(&mut self, id: &Bytes) {
        self.candidates.retain(|candidate| candidate.id != *id);
        self.holder.take_if(|holder| holder.candidate == *id);
        if self.successor == *id {
            self.successor = Bytes::new();
        }
    }
}

stored_row! {
    ElectedRole <=> v1::RoleRow { candidates, holder, successor; contested_since_ms: vacancy_requested_ms }
    key String = name => [name];

    RoleCounters <=> v1::RoleCountersRow { last_token, holder_changes; cluster: grants_cluster }
    key () = () => [];
}

pub(crate) fn get(rows: &impl Rows, name: &str) -> Option<ElectedRole> {
    ROLES.get(rows, name)
}

pub(crate) fn all(rows: &impl Rows) -> Vec<ElectedRole> {
    let roles = ROLES.scan(rows, ROLES.table_prefix(), None);
    roles.map(|(_, role)| role).collect()
}

pub(crate) fn counters(rows: &impl Rows) -> RoleCounters {
    COUNTERS.get(rows, ()).unwrap_or_default()
}

/// Whether a row of either table is valid. The holder must be a candidate, or its grant would never expire.
pub(crate) fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
    match ROLES.decode(key, value) {
        Some(role) => {
            !role.candidates.is_empty() && role.holder.is_some() == role.holding_candidate().is_some()
        }
        None => COUNTERS.decode(key, value).is_some(),
    }
}

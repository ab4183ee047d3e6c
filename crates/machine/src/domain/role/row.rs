//! The rows of role elections.

use std::cmp::Reverse;

use bytes::Bytes;
use prost::Message;
use quorate_format::v1::{RoleCandidate, RoleCountersRow, RoleHolder, RoleRow, RoleStatus};

use crate::table::{Rows, Table, TableTag, Value};

pub(super) const ROLES: Table<String, Role> = Table::new(TableTag::Role);
pub(super) const COUNTERS: Table<(), RoleCountersRow> = Table::new(TableTag::RoleCounters);

/// A role and its candidates.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Role {
    /// The name of the role.
    pub name: String,
    /// The candidates, newest first. The holder is one of them.
    pub candidates: Vec<RoleCandidate>,
    /// `None` while the role is vacant.
    pub holder: Option<RoleHolder>,
    /// The id of the candidate that comes first at the next grant; empty for none.
    pub successor: Bytes,
    /// When an eligible candidate first asked for the vacant role.
    pub(super) contested_since_ms: Option<u64>,
}

impl Role {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// The candidate with this id.
    #[must_use]
    pub fn candidate(&self, id: &Bytes) -> Option<&RoleCandidate> {
        self.candidates.iter().find(|candidate| candidate.id == *id)
    }

    /// The candidate that holds the role.
    #[must_use]
    pub fn holding_candidate(&self) -> Option<&RoleCandidate> {
        self.candidate(&self.holder.as_ref()?.candidate)
    }

    /// The grant, if this candidate holds it.
    #[must_use]
    pub fn grant_of(&self, id: &Bytes) -> Option<&RoleHolder> {
        self.holder.as_ref().filter(|holder| holder.candidate == *id)
    }

    /// The eligible candidates other than the holder, by priority. Among equals the newest is first, so that
    /// a restarted candidate comes before its dead predecessor.
    #[must_use]
    pub fn standbys(&self) -> Vec<&RoleCandidate> {
        let is_standby = |candidate: &&RoleCandidate| {
            candidate.eligible_since_ms.is_some() && self.grant_of(&candidate.id).is_none()
        };
        let mut standbys: Vec<_> = self.candidates.iter().filter(is_standby).collect();
        standbys.sort_by_key(|standby| Reverse(standby.priority));
        standbys
    }

    /// The status of the role, as a candidate other than the holder sees it.
    #[must_use]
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

    pub(super) fn request_stop(&mut self, successor: Bytes, revoke: bool) {
        self.successor = successor;
        if let Some(holder) = &mut self.holder {
            holder.stop_requested = true;
            holder.revoked |= revoke;
        }
    }

    pub(super) fn remove(&mut self, id: &Bytes) {
        self.candidates.retain(|candidate| candidate.id != *id);
        self.holder.take_if(|holder| holder.candidate == *id);
        if self.successor == *id {
            self.successor = Bytes::new();
        }
    }
}

impl Value<String> for Role {
    fn encode(&self) -> Vec<u8> {
        let row = RoleRow {
            candidates: self.candidates.clone(),
            holder: self.holder.clone(),
            successor: self.successor.clone(),
            contested_since_ms: self.contested_since_ms,
        };
        row.encode_to_vec()
    }

    fn decode(name: String, bytes: &[u8]) -> Option<Self> {
        let row = <RoleRow as Message>::decode(bytes).ok()?;
        Some(Self {
            name,
            candidates: row.candidates,
            holder: row.holder,
            successor: row.successor,
            contested_since_ms: row.contested_since_ms,
        })
    }
}

impl Value<()> for RoleCountersRow {
    fn encode(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode((): (), bytes: &[u8]) -> Option<Self> {
        <Self as Message>::decode(bytes).ok()
    }
}

pub(crate) fn get(rows: &impl Rows, name: &str) -> Option<Role> {
    ROLES.get(rows, name)
}

/// All roles, sorted by name.
pub(crate) fn all(rows: &impl Rows) -> Vec<Role> {
    let roles = ROLES.scan(rows, ROLES.start(), None);
    roles.map(|(_, role)| role).collect()
}

pub(crate) fn counters(rows: &impl Rows) -> RoleCountersRow {
    COUNTERS.get(rows, ()).unwrap_or_default()
}

/// Whether a row of either table is valid. A holder that is not a candidate would never expire.
pub(crate) fn check(key: &[u8], value: &[u8]) -> bool {
    match ROLES.decode(key, value) {
        Some(role) => {
            !role.candidates.is_empty() && role.holder.is_some() == role.holding_candidate().is_some()
        }
        None => COUNTERS.decode(key, value).is_some(),
    }
}

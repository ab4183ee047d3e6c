//! Converts the messages of elected roles, which choose the one active instance of an external service.

use std::cmp::Reverse;

use quorate_api::v1;
use quorate_coordinator::{ElectedRole, RoleCandidate, RoleHeartbeat, RoleStatus, TransferRole};
use quorate_machine::{Command, StateImage};

use super::{Malformed, valid_name};

const CANDIDATE_ID_BYTES: usize = 16;

pub(crate) fn role_name(role: String) -> Result<String, Malformed> {
    valid_name("role", role)
}

pub(crate) fn heartbeat_command(request: v1::RoleHeartbeatRequest) -> Result<Command, Malformed> {
    if request.candidate_id.len() != CANDIDATE_ID_BYTES {
        let why = format!("must be {CANDIDATE_ID_BYTES} random bytes");
        return Err(Malformed::new("candidate_id", why));
    }
    Ok(Command::from(RoleHeartbeat {
        role: role_name(request.role)?,
        candidate: request.candidate_id.into(),
        name: valid_name("name", request.name)?,
        priority: request.priority,
        ttl_ms: request.ttl_ms,
        preempt_after_ms: request.preempt_after_ms,
        eligible: request.eligible,
        sequence: request.sequence,
        released: request.released_token,
        resign: request.resign,
        ..RoleHeartbeat::default()
    }))
}

pub(crate) fn transfer_command(request: v1::TransferRoleRequest) -> Result<Command, Malformed> {
    Ok(Command::from(TransferRole {
        role: role_name(request.role)?,
        token: request.token,
        to: valid_name("to", request.to)?,
        revoke: request.revoke,
    }))
}

pub(crate) fn heartbeat_response(status: RoleStatus) -> v1::RoleHeartbeatResponse {
    v1::RoleHeartbeatResponse {
        token: status.token,
        holds: status.holds,
        stop_requested: status.stop_requested,
        revoked: status.revoked,
    }
}

/// All roles, sorted by name.
pub(crate) fn list(image: &StateImage) -> Vec<v1::RoleInfo> {
    image.roles().iter().map(info).collect()
}

/// Describes a role. Omits the candidates' ids, because anyone with the holder's id can release the role.
pub(crate) fn info(role: &ElectedRole) -> v1::RoleInfo {
    let name_of = |found: Option<&RoleCandidate>| found.map(|found| found.name.clone()).unwrap_or_default();
    let candidate = |candidate: &RoleCandidate| v1::RoleCandidate {
        name: candidate.name.clone(),
        priority: candidate.priority,
        eligible: candidate.eligible_since_ms.is_some(),
        ttl_ms: candidate.ttl_ms,
        preempt_after_ms: candidate.preempt_after_ms,
        holds: role.grant_of(&candidate.id).is_some(),
    };
    let mut candidates: Vec<_> = role.candidates.iter().map(candidate).collect();
    candidates.sort_by_key(|candidate| Reverse(candidate.priority));
    v1::RoleInfo {
        name: role.name.clone(),
        holder: role.holder.as_ref().map(|holder| v1::RoleHolder {
            name: name_of(role.holding_candidate()),
            token: holder.token,
            since_ms: holder.since_ms,
            stop_requested: holder.stop_requested,
            revoked: holder.revoked,
        }),
        candidates,
        successor: name_of(role.candidate(&role.successor)),
    }
}

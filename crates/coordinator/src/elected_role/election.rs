//! Elects at most one holder among the candidate hosts of an active/standby service; see `docs/safety.md`.
//!
//! A grant (one candidate's tenure, identified by a fencing token) ends only when its holder releases it, or
//! when the leader expires the holder by its monotonic clock. Log time (the time in log entries)
//! decides only which candidate comes next and when to preempt, so a wrong clock cannot cause two holders.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use quorate_state::{ValueRule, check_count, check_length, check_range, feature};
use quorate_types::limits::{
    ELECTED_ROLES_MAX, ROLE_CANDIDATES_MAX, ROLE_NAME_BYTES_MAX, ROLE_NAME_PUNCTUATION,
    ROLE_PREEMPT_AFTER_MS_MAX, ROLE_TTL_MS_MAX, ROLE_TTL_MS_MIN,
};

use super::command::{ExpireRoleCandidate, RoleHeartbeat, RoleStatus, TransferRole};
use super::row::{COUNTERS, ElectedRole, ROLES, RoleCandidate, RoleCounters, RoleHolder, all, counters, get};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::txn::Txn;

/// Before it gets a vacant role, a candidate waits this long for each standby that ranks above it.
const WAIT_PER_RANK_MS: u64 = 500;
/// Fencing tokens follow the clock up to this value, so that they stay exact in JSON and cannot overflow.
const TOKEN_TIME_MAX: u64 = 1 << 52;

/// How long after a heartbeat its sender may be expired. The extra tenth allows for clock drift.
pub fn role_expiry_ms(ttl_ms: u64) -> u64 {
    ttl_ms.saturating_add(ttl_ms / 10)
}

pub(crate) fn heartbeat(txn: &mut Txn<'_>, heartbeat: &RoleHeartbeat) -> Result<RoleStatus, Rejection> {
    validate(heartbeat)?;
    let (id, now_ms) = (&heartbeat.candidate, txn.log_time.0);
    let mut role = get(txn, &heartbeat.role).unwrap_or_else(|| ElectedRole::new(&heartbeat.role));
    let mut counters = counters(txn);
    if heartbeat.uptime_ms >= role_expiry_ms(ROLE_TTL_MS_MAX) {
        // This cluster has run long enough for every grant from before a restore to have expired.
        counters.grants_cluster = heartbeat.cluster.clone();
    }
    // End the grant if its holder reports that it has released this token.
    role.holder
        .take_if(|holder| holder.candidate == *id && holder.token == heartbeat.released);
    let is_restored = !counters.grants_cluster.is_empty() && counters.grants_cluster != heartbeat.cluster;
    if role.grant_of(id).is_some() && is_restored {
        // The grant was restored from a backup, and the role may have changed hands since. Revoke it.
        role.request_stop(Bytes::new(), true);
    }
    let is_revoked = role.grant_of(id).is_some_and(|holder| holder.revoked);

    if heartbeat.resign {
        role.remove(id);
    } else if let Some(candidate) = role.candidates.iter_mut().find(|known| known.id == *id) {
        if heartbeat.sequence > candidate.sequence && !is_revoked {
            record_heartbeat(candidate, heartbeat, now_ms);
            if heartbeat.eligible && role.holder.is_some() {
                preempt(&mut role, heartbeat, now_ms);
            } else if heartbeat.eligible && earlier_grants_have_expired(&counters, heartbeat) {
                acquire(&mut role, &mut counters, id, now_ms, token_floor(txn, heartbeat));
            }
        }
    } else {
        // Only register the sender: this may be a delayed heartbeat of a candidate that resigned or died.
        check_limits(txn, &role)?;
        let mut candidate = RoleCandidate::default();
        record_heartbeat(&mut candidate, heartbeat, now_ms);
        role.candidates.insert(0, candidate);
    }
    let holds = role.grant_of(id).is_some();
    let status = save(txn, role, counters);
    Ok(RoleStatus { holds, ..status })
}

pub(crate) fn transfer(txn: &mut Txn<'_>, transfer: &TransferRole) -> Result<RoleStatus, Rejection> {
    let mut role =
        get(txn, &transfer.role).ok_or_else(|| Rejection::invalid("role", ValueRule::UnknownRole))?;
    let status = role.status();
    if transfer.token != 0 && transfer.token != status.token {
        return Ok(status);
    }
    let holder = role
        .holding_candidate()
        .ok_or_else(|| Rejection::invalid("role", ValueRule::VacantRole))?;
    let is_wanted = |other: &&RoleCandidate| transfer.to.is_empty() || other.name == transfer.to;
    let successor = role.standbys().into_iter().find(is_wanted);
    let successor = match successor {
        Some(successor) => successor.id.clone(),
        None if transfer.to.is_empty() && transfer.revoke => Bytes::new(),
        None if transfer.to.is_empty() => return Err(Rejection::invalid("role", ValueRule::NoStandby)),
        None if transfer.to == holder.name && !transfer.revoke && !status.stop_requested => {
            return Ok(status);
        }
        None => return Err(Rejection::invalid("to", ValueRule::NotStandby)),
    };
    role.request_stop(successor, transfer.revoke);
    let counters = counters(txn);
    Ok(save(txn, role, counters))
}

pub(crate) fn expire(txn: &mut Txn<'_>, expiry: &ExpireRoleCandidate) -> RoleStatus {
    let Some(mut role) = get(txn, &expiry.role) else {
        return RoleStatus::default();
    };
    let candidate = role.candidate(&expiry.candidate);
    if candidate.is_some_and(|candidate| candidate.sequence == expiry.sequence) {
        role.remove(&expiry.candidate);
    }
    let counters = counters(txn);
    save(txn, role, counters)
}

fn record_heartbeat(candidate: &mut RoleCandidate, heartbeat: &RoleHeartbeat, now_ms: u64) {
    *candidate = RoleCandidate {
        id: heartbeat.candidate.clone(),
        name: heartbeat.name.clone(),
        priority: heartbeat.priority,
        // A shorter TTL must not cut a deadline that was confirmed earlier.
        ttl_ms: heartbeat.ttl_ms.max(candidate.ttl_ms),
        preempt_after_ms: heartbeat.preempt_after_ms,
        eligible_since_ms: heartbeat
            .eligible
            .then_some(candidate.eligible_since_ms.unwrap_or(now_ms)),
        sequence: heartbeat.sequence,
    };
}

/// Whether all grants of an earlier cluster have expired. After a restore or a recovery, the cluster has a
/// new id, and its state may lack grants that their holders still rely on.
fn earlier_grants_have_expired(counters: &RoleCounters, heartbeat: &RoleHeartbeat) -> bool {
    if counters.grants_cluster.is_empty() {
        // Probably a new cluster, which should not wait for the longest possible TTL.
        return heartbeat.uptime_ms >= role_expiry_ms(heartbeat.ttl_ms);
    }
    counters.grants_cluster == heartbeat.cluster
}

/// Following the wall clock keeps tokens rising after a restore has set the counter back. Log time can stay
/// ahead of the wall clock for days, and a restore sets it back too.
fn token_floor(txn: &Txn<'_>, heartbeat: &RoleHeartbeat) -> u64 {
    let has_wall_clock = txn.counters.feature_level >= feature::WALL_CLOCK_TOKENS;
    let time_ms = if has_wall_clock {
        heartbeat.wall_ms
    } else {
        txn.log_time.0
    };
    time_ms.min(TOKEN_TIME_MAX)
}

/// Grants the vacant role, once the candidate has waited [`WAIT_PER_RANK_MS`] for each higher-ranked standby.
/// Only a candidate's own heartbeat does this, so a dead candidate never gets the role.
fn acquire(role: &mut ElectedRole, counters: &mut RoleCounters, id: &Bytes, now_ms: u64, token_floor: u64) {
    let since_ms = *role.vacancy_requested_ms.get_or_insert(now_ms);
    let mut standbys = role.standbys();
    standbys.sort_by_key(|standby| standby.id != role.successor);
    let rank = standbys.iter().take_while(|standby| standby.id != *id).count() as u64;
    if now_ms.saturating_sub(since_ms) < rank * WAIT_PER_RANK_MS {
        return;
    }
    counters.last_token = counters.last_token.saturating_add(1).max(token_floor);
    role.holder = Some(RoleHolder {
        candidate: id.clone(),
        token: counters.last_token,
        since_ms: now_ms,
        stop_requested: false,
        revoked: false,
    });
    role.successor = Bytes::new();
}

/// Asks a holder of lower priority to stop, once the sender has waited for its `preempt_after_ms`.
fn preempt(role: &mut ElectedRole, heartbeat: &RoleHeartbeat, now_ms: u64) {
    let is_due = || {
        let (holder, delay_ms) = (role.holder.as_ref()?, heartbeat.preempt_after_ms?);
        let eligible_since_ms = role.candidate(&heartbeat.candidate)?.eligible_since_ms?;
        let waited_ms = now_ms.saturating_sub(eligible_since_ms.max(holder.since_ms));
        let outranks = heartbeat.priority > role.holding_candidate()?.priority;
        Some(outranks && waited_ms >= delay_ms && !holder.stop_requested)
    };
    if is_due() == Some(true) {
        let best = role.standbys().first().map(|best| best.id.clone());
        role.request_stop(best.unwrap_or_default(), false);
    }
}

fn save(txn: &mut Txn<'_>, mut role: ElectedRole, mut counters: RoleCounters) -> RoleStatus {
    if role.holder.is_some() || role.standbys().is_empty() {
        role.vacancy_requested_ms = None;
    }
    let before = get(txn, &role.name);
    if before.as_ref().and_then(|before| before.holder.as_ref()) != role.holder.as_ref() {
        counters.holder_changes = counters.holder_changes.wrapping_add(1);
    }
    if counters != RoleCounters::default() {
        COUNTERS.put(txn, (), &counters);
    }
    if !role.candidates.is_empty() {
        ROLES.put(txn, &role.name, &role);
    } else if before.is_some() {
        ROLES.delete(txn, &role.name);
    }
    role.status()
}

fn check_limits(txn: &Txn<'_>, role: &ElectedRole) -> Result<(), Rejection> {
    check_count("candidates", role.candidates.len() + 1, ROLE_CANDIDATES_MAX)?;
    if role.candidates.is_empty() {
        check_count("roles", all(txn).len() + 1, ELECTED_ROLES_MAX)?;
    }
    Ok(())
}

fn validate(heartbeat: &RoleHeartbeat) -> Result<(), Rejection> {
    for (parameter, name) in [("role", &heartbeat.role), ("name", &heartbeat.name)] {
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || ROLE_NAME_PUNCTUATION.as_bytes().contains(&byte);
        if name.is_empty() {
            return Err(Rejection::invalid(parameter, ValueRule::Empty));
        }
        check_length(parameter, name.len(), ROLE_NAME_BYTES_MAX)?;
        if !name.bytes().all(is_allowed) {
            return Err(Rejection::invalid(parameter, ValueRule::BadRoleName));
        }
    }
    let delay_ms = heartbeat.preempt_after_ms.unwrap_or(0);
    check_range("ttl_ms", heartbeat.ttl_ms, ROLE_TTL_MS_MIN, ROLE_TTL_MS_MAX)?;
    check_range("preempt_after_ms", delay_ms, 0, ROLE_PREEMPT_AFTER_MS_MAX)?;
    Ok(())
}

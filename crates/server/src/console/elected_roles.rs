//! The web console's table of elected roles: active/standby services, whose holder is the active host.

use std::cmp::Reverse;

use quorate_coordinator::{ElectedRole, RoleCandidate};
use quorate_machine::StateImage;
use serde_json::{Value, json};

const ROWS_MAX: usize = 50;

pub(super) fn table(image: &StateImage, hides_names: bool) -> Value {
    let mut roles = image.roles();
    // A long list must not hide a vacant role.
    roles.sort_by_key(|role| role.holder.is_some());
    let rows = roles.iter().take(ROWS_MAX).map(|role| row(role, hides_names));
    json!({ "total": roles.len(), "vacant": count_vacant(&roles), "rows": rows.collect::<Vec<_>>() })
}

pub(super) fn count_vacant(roles: &[ElectedRole]) -> usize {
    roles.iter().filter(|role| role.holder.is_none()).count()
}

fn row(role: &ElectedRole, hides_names: bool) -> Value {
    let visible = |name: &str| (!hides_names && !name.is_empty()).then(|| name.to_owned());
    let name_of = |candidate: Option<&RoleCandidate>| visible(&candidate?.name);
    let holder = role.holder.as_ref().map(|holder| {
        json!({
            "name": name_of(role.holding_candidate()),
            "token": holder.token,
            "since_unix_ms": holder.since_ms,
            "stop_requested": holder.stop_requested,
            "revoked": holder.revoked,
        })
    });
    let mut candidates: Vec<_> = role.candidates.iter().collect();
    candidates.sort_by_key(|candidate| Reverse(candidate.priority));
    let candidates = candidates.into_iter().map(|candidate| {
        json!({
            "name": visible(&candidate.name),
            "priority": candidate.priority,
            "eligible": candidate.eligible_since_ms.is_some(),
            "holds": role.grant_of(&candidate.id).is_some(),
        })
    });
    json!({
        "name": visible(&role.name),
        "holder": holder,
        "successor": name_of(role.candidate(&role.successor)),
        "candidates": candidates.collect::<Vec<_>>(),
    })
}

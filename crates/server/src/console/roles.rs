//! The console's table of roles.

use quorate_api::v1;
use quorate_replica::machine::Image;
use serde_json::{Value, json};

use crate::convert::role;

const ROWS_MAX: usize = 50;

pub(super) fn table(image: &Image, hides_names: bool) -> Value {
    let visible_name = |name: &str| (!hides_names && !name.is_empty()).then(|| name.to_owned());
    let holder = |holder: &v1::RoleHolder| {
        json!({
            "name": visible_name(&holder.name),
            "token": holder.token,
            "since_unix_ms": holder.since_ms,
            "stop_requested": holder.stop_requested,
            "revoked": holder.revoked,
        })
    };
    let candidate = |candidate: &v1::RoleCandidate| {
        json!({
            "name": visible_name(&candidate.name),
            "priority": candidate.priority,
            "eligible": candidate.eligible,
            "holds": candidate.holds,
        })
    };
    let row = |role: &v1::RoleInfo| {
        json!({
            "name": visible_name(&role.name),
            "holder": role.holder.as_ref().map(holder),
            "successor": visible_name(&role.successor),
            "candidates": role.candidates.iter().map(candidate).collect::<Vec<_>>(),
        })
    };
    let roles = role::list(image);
    json!({ "total": roles.len(), "rows": roles.iter().take(ROWS_MAX).map(row).collect::<Vec<_>>() })
}

//! Converts the messages of the `PoolPolicies` service.

use quorate_api::v1;
use quorate_coordinator::{Policy, PolicySettings, PoolChange, WorkKind};

use super::read::{impl_reads, name_lengths};
use super::write::Proposal;
use super::{Malformed, pool};

impl_reads! {
    self, image;

    GetPoolPolicyRequest -> GetPoolPolicyResponse {
        check name_lengths!(self.pool);
        let own = image.pool(&self.pool).map(|pool| pool.policy(WorkKind::DataChannel));
        respond { policy: Some(to_proto(own.unwrap_or_else(|| image.policy(WorkKind::DataChannel)))) }
    }
}

fn to_proto(policy: Policy) -> v1::PoolPolicy {
    let mut proto = v1::PoolPolicy::default();
    proto.load_deadline_ms = Some(policy.load_deadline_ms);
    proto.move_budget_percent = Some(policy.move_budget_percent);
    proto.max_items_per_worker = policy.max_items_per_worker;
    proto.restart_grace_ms = policy.restart_grace_ms;
    proto
}

pub(crate) fn proposal(request: v1::SetPoolPolicyRequest) -> Result<Proposal, Malformed> {
    let policy = request.policy.ok_or_else(|| Malformed::missing("policy"))?;
    let mut settings = PolicySettings::default();
    settings.load_deadline_ms = policy.load_deadline_ms;
    settings.move_budget_percent = policy.move_budget_percent;
    settings.max_items_per_worker = policy.max_items_per_worker;
    settings.restart_grace_ms = policy.restart_grace_ms;
    pool::proposal(request.pool, PoolChange::SetPolicy(settings))
}

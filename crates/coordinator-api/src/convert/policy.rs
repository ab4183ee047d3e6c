//! Converts the messages of the `PoolPolicies` service.

use quorate_api::v1;
use quorate_coordinator::{POOL_KIND, Policy, PolicySettings, PoolChange, PoolView};

use super::read::{impl_reads, name_lengths};
use super::write::Proposal;
use super::{Malformed, page, pool};

impl_reads! {
    self, image;

    GetPoolPolicyRequest -> GetPoolPolicyResponse {
        check name_lengths!(self.pool);
        let own = image.pool(&self.pool).map(|pool| pool.policy(POOL_KIND));
        respond { policy: Some(to_proto(own.unwrap_or_else(|| image.policy(POOL_KIND)))) }
    }
    ListPoolStandbysRequest -> ListPoolStandbysResponse {
        check name_lengths!(self.pool);
        check page::check(self.page.as_ref());
        let listed = image.pool(&self.pool).map(|pool| {
            page::read_with(self.page.as_ref(), |page| pool.list_items("", page), |row| standbys(&pool, row.key))
        });
        let (items, next_token) = listed.transpose()?.unwrap_or_default();
        respond { items, next_token }
    }
}

fn standbys(pool: &PoolView, key: String) -> v1::PoolItemStandbys {
    let state = pool.work_of(&key).and_then(|work| pool.work_state(work));
    let live = state.unwrap_or_default().copies.into_iter().filter_map(|copy| {
        let worker = pool.session(pool.worker(copy.worker)?.session?)?.worker;
        Some(v1::PoolStandby {
            worker: worker.name,
            zone: worker.zone,
            ready: copy.ready,
        })
    });
    v1::PoolItemStandbys {
        key,
        standbys: live.collect(),
    }
}

fn to_proto(policy: Policy) -> v1::PoolPolicy {
    v1::PoolPolicy {
        load_deadline_ms: Some(policy.load_deadline_ms),
        move_budget_percent: Some(policy.move_budget_percent),
        max_items_per_worker: policy.max_items_per_worker,
        restart_grace_ms: policy.restart_grace_ms,
        standbys: Some(policy.standbys),
        set_aside_after_crashes: policy.set_aside_after_crashes,
        prepared_updates: policy.prepared_updates.then_some(true),
    }
}

pub(crate) fn proposal(request: v1::SetPoolPolicyRequest) -> Result<Proposal, Malformed> {
    let policy = request.policy.ok_or_else(|| Malformed::missing("policy"))?;
    let mut settings = PolicySettings::default();
    settings.load_deadline_ms = policy.load_deadline_ms;
    settings.move_budget_percent = policy.move_budget_percent;
    settings.max_items_per_worker = policy.max_items_per_worker;
    settings.restart_grace_ms = policy.restart_grace_ms;
    settings.standbys = policy.standbys;
    settings.set_aside_after_crashes = policy.set_aside_after_crashes;
    settings.prepared_updates = policy.prepared_updates;
    pool::proposal(request.pool, PoolChange::SetPolicy(settings))
}

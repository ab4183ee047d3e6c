//! Converts the messages of the `PoolPolicies` service.

use quorate_api::v1;
use quorate_coordinator::{Policy, PolicySettings, PoolChange, PoolView, WorkKind};

use super::read::{impl_reads, name_lengths};
use super::write::Proposal;
use super::{Malformed, page, pool};

impl_reads! {
    self, image;

    GetPoolPolicyRequest -> GetPoolPolicyResponse {
        check name_lengths!(self.pool);
        let own = image.pool(&self.pool).map(|pool| pool.policy(WorkKind::DataChannel));
        respond { policy: Some(to_proto(own.unwrap_or_else(|| image.policy(WorkKind::DataChannel)))) }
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
        let mut standby = v1::PoolStandby::default();
        (standby.worker, standby.zone, standby.ready) = (worker.name, worker.zone, copy.ready);
        Some(standby)
    });
    let mut item = v1::PoolItemStandbys::default();
    (item.key, item.standbys) = (key, live.collect());
    item
}

fn to_proto(policy: Policy) -> v1::PoolPolicy {
    let mut proto = v1::PoolPolicy::default();
    proto.load_deadline_ms = Some(policy.load_deadline_ms);
    proto.move_budget_percent = Some(policy.move_budget_percent);
    proto.max_items_per_worker = policy.max_items_per_worker;
    proto.restart_grace_ms = policy.restart_grace_ms;
    proto.standbys = Some(policy.standbys);
    proto
}

pub(crate) fn proposal(request: v1::SetPoolPolicyRequest) -> Result<Proposal, Malformed> {
    let policy = request.policy.ok_or_else(|| Malformed::missing("policy"))?;
    let mut settings = PolicySettings::default();
    settings.load_deadline_ms = policy.load_deadline_ms;
    settings.move_budget_percent = policy.move_budget_percent;
    settings.max_items_per_worker = policy.max_items_per_worker;
    settings.restart_grace_ms = policy.restart_grace_ms;
    settings.standbys = policy.standbys;
    pool::proposal(request.pool, PoolChange::SetPolicy(settings))
}

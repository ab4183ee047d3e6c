//! Plans each pool by itself, so that a pool's failures and limits affect no other work.

use std::collections::BTreeMap;

use quorate_coordinator::{CoordinatorCommand, CoordinatorState, LeaseId, PoolChange, WorkItemId, WorkerId};
use quorate_types::LogTime;

use crate::limits::Limits;
use crate::run::{Plan, plan};
use crate::state::PlannerState;

/// The [`PlannerState`] of each pool.
#[derive(Debug, Default)]
pub struct PoolPlanner {
    states: BTreeMap<String, PlannerState>,
    /// The position of the pool that goes first, so that a busy pool cannot starve those after it.
    first: usize,
    /// The items that have advanced since the last plan.
    advanced: BTreeMap<WorkerId, Vec<WorkItemId>>,
}

impl PoolPlanner {
    /// See [`PlannerState::record_progress`].
    pub fn record_progress(&mut self, worker: WorkerId, work: WorkItemId) {
        self.advanced.entry(worker).or_default().push(work);
    }

    /// See [`PlannerState::record_response`].
    pub fn record_response(&mut self, session: LeaseId) {
        for state in self.states.values_mut() {
            state.record_response(session);
        }
    }

    fn state(&mut self, pool: &str) -> &mut PlannerState {
        let state = self.states.entry(pool.to_owned()).or_default();
        state.is_pool = true;
        state
    }

    /// Adds the commands of the pools to `all`.
    ///
    /// The pools share one limit for placing items without an owner and another for all other moves, so that the
    /// former never wait for the latter.
    pub fn extend(&mut self, all: &mut Plan, image: &CoordinatorState, now: LogTime, limits: &Limits) {
        let pools: Vec<_> = image.pools().collect();
        self.states
            .retain(|name, _| pools.binary_search_by(|pool| pool.name().cmp(name)).is_ok());
        for (worker, items) in std::mem::take(&mut self.advanced) {
            if let Some(pool) = pools.iter().find(|pool| pool.worker(worker).is_some()) {
                let state = self.state(pool.name());
                items
                    .into_iter()
                    .for_each(|work| state.record_progress(worker, work));
            }
        }
        let only_placing = Limits {
            moves_in_flight: 0,
            ..limits.clone()
        };
        let (mut placed, mut moved, mut limits) = (0, 0, limits);
        for (position, pool) in pools
            .iter()
            .enumerate()
            .cycle()
            .skip(self.first)
            .take(pools.len())
        {
            if placed >= limits.moves_per_plan {
                (self.first, all.must_run_again) = (position, true);
                return;
            }
            if moved >= limits.moves_per_plan && *limits != only_placing {
                (self.first, all.must_run_again) = (position, true);
                limits = &only_placing;
            }
            let state = self.state(pool.name());
            state.has_only_targets = pool.has_only_targets();
            let own = plan(pool, now, state, limits);
            placed += own.placed;
            moved += own.moves - own.placed;
            all.commands
                .extend(own.commands.into_iter().map(|command| match command {
                    CoordinatorCommand::Work(work) => {
                        CoordinatorCommand::Pool(PoolChange::Work(work).in_pool(pool.name()))
                    }
                    // A command that ends a session finds its pool by itself.
                    other => other,
                }));
            all.probes.extend(own.probes);
            all.moves += own.moves;
            all.placed += own.placed;
            all.must_run_again |= own.must_run_again;
            all.next_run_at = all.next_run_at.into_iter().chain(own.next_run_at).min();
        }
    }
}

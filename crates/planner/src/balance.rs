//! Moves assignments from more to less utilized workers.
//!
//! Utilization is the weight of a worker's assignments of one kind divided by its capacity. A move needs the
//! two utilizations to differ by more than 10% of the higher one, and must not leave the source less utilized
//! than the target, so no move is ever undone. A move never concentrates a collection's channels on fewer
//! workers.
//!
//! Only a few moves to one worker are in flight at once. Rebalancing skips a kind of work while unassigned
//! items of that kind are being assigned. Nothing moves while balancing is paused, and a manually moved
//! assignment is pinned for a fixed time. Index tasks are never moved, because they finish by themselves.

use std::collections::BTreeMap;

use quorate_coordinator::{WorkItemId, WorkKind, WorkerId};

use crate::backoff::{BalanceBackoff, UtilizationRanges};
use crate::context::Context;
use crate::profile::Utilization;
use crate::state::PlannerState;

/// Two workers are balanced if their utilizations differ by at most `higher / TOLERANCE_DIVISOR`.
const TOLERANCE_DIVISOR: u64 = 10;
/// One rebalancing search tries to move assignments off this many of the most utilized workers.
const SOURCES_MAX: usize = 3;

pub(crate) fn balance(context: &mut Context<'_>, state: &mut PlannerState) {
    if context.image.balance().paused {
        state.backoff = BalanceBackoff::default();
        return;
    }
    let kinds = [
        WorkKind::DataChannel,
        WorkKind::QueryChannel,
        WorkKind::QuerySegment,
    ];
    let unbalanced = kinds.into_iter().filter_map(|kind| {
        let (least, most) = context.pool.utilization_range(kind)?;
        let needs_balancing = !context.placed_kinds.contains(&kind) && is_unbalanced(most, least);
        needs_balancing.then_some((kind, (least, most)))
    });
    let unbalanced: UtilizationRanges = unbalanced.collect();
    if !state.backoff.should_search(context.now, &unbalanced) {
        return;
    }
    let mut found = false;
    for kind in unbalanced.keys() {
        found |= balance_kind(context, state, *kind);
    }
    if !found {
        state.backoff.back_off(context.now, unbalanced);
    }
}

pub(crate) fn is_unbalanced(high: Utilization, low: Utilization) -> bool {
    high.0.saturating_sub(low.0) > high.0 / TOLERANCE_DIVISOR
}

/// Whether moving an assignment of this weight improves the balance.
pub(crate) fn is_worth_moving(
    context: &mut Context<'_>,
    work: WorkItemId,
    from: usize,
    to: usize,
    weight: u64,
) -> bool {
    let kind = work.kind();
    let (source, target) = (&context.pool.live[from], &context.pool.live[to]);
    is_unbalanced(source.utilization(kind), target.utilization(kind))
        && target.utilization_with(kind, weight) <= source.utilization_without(kind, weight)
        && context.keeps_channels_spread(work, from, to)
}

/// Plans the worthwhile moves of one kind. Returns true if it found a move or stopped early at a limit.
fn balance_kind(context: &mut Context<'_>, state: &mut PlannerState, kind: WorkKind) -> bool {
    let image = context.image;
    let mut arriving: BTreeMap<WorkerId, usize> = BTreeMap::new();
    for moving in state.active_moves.values() {
        *arriving.entry(moving.to).or_default() += 1;
    }
    context.pool.sort_by_load(kind);
    let mut found = false;
    let fullest: Vec<_> = context.pool.by_load(kind).rev().take(SOURCES_MAX).collect();
    for from in fullest {
        let worker = context.pool.live[from].id;
        let assignments = image.assignments_of_kind(worker, kind, None);
        for assignment in assignments.take(context.limits.balance_scan_max) {
            let work = assignment.work;
            if state.active_moves.len() >= context.limits.moves_in_flight || !context.can_add_move() {
                return true;
            }
            if assignment.release || state.is_moving_or_cooling_down(work) {
                continue;
            }
            let work_state = image
                .work_state(work)
                .filter(|work_state| !work_state.is_moving());
            let Some(work_state) = work_state else { continue };
            if work_state.stays_until > context.now {
                context.run_again_at(work_state.stays_until);
                continue;
            }
            // `from` and `to` are indexes into `pool.live`.
            let Some(to) = context.choose_worker(work, /* failures */ 0) else {
                continue;
            };
            if !is_worth_moving(context, work, from, to, work_state.weight) {
                continue;
            }
            found = true;
            let arriving = arriving.entry(context.pool.live[to].id).or_default();
            if *arriving < context.limits.moves_per_worker {
                *arriving += 1;
                context.start_move(state, work, worker, to, work_state.weight);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{QueryCommand, WorkCommand, WorkMove};
    use quorate_machine::Command;
    use quorate_types::limits::MANUAL_MOVE_PIN_MS;

    use super::*;
    use crate::fixture::TestCluster;

    #[test]
    fn workers_are_balanced_and_then_left_alone() {
        let cases: &[(&str, u64, &[&str], &str)] = &[
            ("no other worker", 12, &[], "d1:12"),
            ("one worker joins", 12, &["d2"], "d1:6 d2:6"),
            ("two workers join", 12, &["d2", "d3"], "d1:4 d2:4 d3:4"),
            ("an odd number of assignments", 3, &["d2"], "d1:2 d2:1"),
            ("a single assignment does not move", 1, &["d2"], "d1:1"),
        ];
        for (name, channels, joining, want) in cases {
            let mut cluster = TestCluster::new();
            cluster.add_worker("d1", "", &[]);
            for collection in 0..*channels {
                cluster.create_collection(&format!("c{collection}"), 1);
            }
            cluster.run_until_idle();
            joining.iter().for_each(|name| cluster.add_worker(name, "", &[]));
            cluster.run_until_idle();
            let counts = cluster.assignments_per_worker(WorkKind::DataChannel);
            assert_eq!(counts, *want, "{name}");
            cluster.now_ms += 10_000;
            assert_eq!(cluster.run_until_idle(), 0, "{name}: stays balanced");
        }
    }

    #[test]
    fn a_difference_of_up_to_a_tenth_is_tolerated() {
        let cases = [
            (100, 95, false),
            (100, 89, true),
            (100, 90, false),
            (1, 0, true),
            (0, 0, false),
            (5, 9, false),
        ];
        for (high, low, want) in cases {
            assert_eq!(
                is_unbalanced(Utilization(high), Utilization(low)),
                want,
                "{high} and {low}"
            );
        }
    }

    #[test]
    fn backoff_deadline_is_not_left_in_the_past_once_balanced() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        cluster.add_worker("d2", "", &[]);
        for collection in 0..3 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        // Three assignments cannot be balanced on two workers, so the next run is skipped by the backoff.
        cluster.run_until_idle();
        assert_eq!(cluster.plan_once(), 0);
        assert!(cluster.state.backoff.ends_at.is_some());
        cluster.create_collection("c3", 1);
        cluster.run_until_idle();
        assert_eq!(cluster.assignments_per_worker(WorkKind::DataChannel), "d1:2 d2:2");
        cluster.now_ms += 10_000;
        let plan = cluster.dry_run();
        assert!(plan.next_run_at.is_none_or(|due| due > cluster.now()), "{plan:?}");
    }

    #[test]
    fn moves_to_one_worker_are_limited() {
        let mut cluster = TestCluster::new();
        cluster.limits.moves_per_worker = 2;
        cluster.add_worker("d1", "", &[]);
        for collection in 0..12 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        cluster.run_until_idle();
        cluster.add_worker("d2", "", &[]);
        assert_eq!([cluster.plan_once(), cluster.plan_once()], [2, 0]);
        cluster.confirm_assignments();
        assert_eq!(cluster.plan_once(), 2);
    }

    #[test]
    fn a_manually_moved_assignment_stays_until_its_pin_expires() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        let channels: Vec<_> = (0..4)
            .map(|number| WorkItemId::DataChannel {
                collection: cluster.create_collection(&format!("c{number}"), 1),
                shard: 0,
            })
            .collect();
        cluster.run_until_idle();
        cluster.add_worker("d2", "", &[]);
        let (from, to) = (Some(cluster.worker_ids["d1"]), cluster.worker_ids["d2"]);
        for work in channels {
            cluster.apply(&Command::from(WorkCommand::Move(WorkMove { work, from, to })));
        }
        assert_eq!(cluster.run_until_idle(), 0);
        assert_eq!(cluster.assignments_per_worker(WorkKind::DataChannel), "d2:4");
        cluster.now_ms += MANUAL_MOVE_PIN_MS;
        cluster.run_until_idle();
        assert_eq!(cluster.assignments_per_worker(WorkKind::DataChannel), "d1:2 d2:2");
    }

    #[test]
    fn nothing_moves_while_balancing_is_paused() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        for collection in 0..4 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        cluster.run_until_idle();
        let pause = |paused| Command::from(QueryCommand::PauseBalance { paused });
        cluster.apply(&pause(true));
        cluster.add_worker("d2", "", &[]);
        assert_eq!(cluster.run_until_idle(), 0);
        cluster.apply(&pause(false));
        assert_eq!(cluster.run_until_idle(), 2);
    }
}

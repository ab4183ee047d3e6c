//! The rules that run before placement: reclaim the assignments of lost workers, advance background jobs, and
//! seal or purge segments by age.

use quorate_coordinator::{CoordinatorCommand, DataCommand, WorkCommand};
use quorate_types::LogTime;
use quorate_types::limits::{RECLAIMED_PER_COMMAND_MAX, SEGMENTS_PER_COMMAND_MAX};

use crate::context::Context;
use crate::limits::RESCAN_MS;
use crate::state::PlannerState;

/// How often a leader records that it has waited for a purge. A restart loses at most this much of the wait.
const PURGE_WAIT_STEP_MS: u64 = 60_000;

pub(crate) fn reclaim_from_lost_workers(context: &mut Context<'_>) -> Vec<CoordinatorCommand> {
    let (mut commands, mut reclaimed) = (Vec::new(), 0);
    for &(worker, mut remaining) in &context.workers.lost {
        while remaining > 0 {
            if commands.len() >= context.limits.reclaims_per_plan
                || reclaimed >= context.limits.moves_per_plan
            {
                context.must_run_again = true;
                return commands;
            }
            let batch = remaining.min(RECLAIMED_PER_COMMAND_MAX as u64);
            remaining -= batch;
            reclaimed += batch as usize;
            commands.push(CoordinatorCommand::Work(WorkCommand::Reclaim { worker }));
        }
    }
    commands
}

/// Has the state machine forget failures once a run has lasted.
pub(crate) fn review(context: &mut Context<'_>) -> Option<CoordinatorCommand> {
    let trials = context.workers.live.iter().flat_map(|worker| &worker.trials);
    let due = trials
        .map(|(_, at)| *at)
        .chain(context.image.next_review_at())
        .min()?;
    if due > context.now {
        context.run_again_at(due);
    }
    (due <= context.now).then_some(CoordinatorCommand::Work(WorkCommand::Review))
}

/// Advances each background job (a large change, such as dropping all segments of a collection) by a few
/// steps. The steps can be in flight together, because each continues where the previous one stopped.
pub(crate) fn advance_jobs(context: &mut Context<'_>) -> Vec<CoordinatorCommand> {
    let steps_max = context.limits.job_steps_per_plan;
    let jobs: Vec<_> = context.image.jobs().take(steps_max).collect();
    let all = jobs.iter().copied().cycle();
    let steps = if jobs.is_empty() { 0 } else { steps_max };
    all.take(steps)
        .map(|job| CoordinatorCommand::Work(WorkCommand::Step(job)))
        .collect()
}

/// Seals segments that are old, idle or have no rows allocated, and purges those that were dropped long ago.
pub(crate) fn seal_and_purge(context: &mut Context<'_>, state: &mut PlannerState) -> Vec<CoordinatorCommand> {
    let (image, now) = (context.image, context.now);
    let ever = LogTime(u64::MAX);
    if image.segments_to_seal(ever).next().is_none() && !image.has_segments_to_purge(ever) {
        state.purge_waits_since = None;
        return Vec::new();
    }
    if now < state.segment_scan_at {
        context.run_again_at(state.segment_scan_at);
        return Vec::new();
    }
    let segments: Vec<_> = image
        .segments_to_seal(now)
        .take(SEGMENTS_PER_COMMAND_MAX)
        .collect();
    let purge = purge(context, state);
    let is_complete = segments.len() < SEGMENTS_PER_COMMAND_MAX && purge.is_none();
    if is_complete {
        state.segment_scan_at = LogTime(now.0.saturating_add(RESCAN_MS));
        context.run_again_at(state.segment_scan_at);
    }
    let seal = (!segments.is_empty()).then_some(DataCommand::SealSegments { segments });
    seal.into_iter()
        .chain(purge)
        .map(CoordinatorCommand::Data)
        .collect()
}

fn purge(context: &Context<'_>, state: &mut PlannerState) -> Option<DataCommand> {
    let since = state.purge_waits_since.take().unwrap_or(context.now);
    if !context.image.has_segments_to_purge(context.now) {
        return None;
    }
    if context.limits.may_purge {
        return Some(DataCommand::PurgeSegments);
    }
    if context.image.is_purge_wait_over() {
        return Some(DataCommand::AwaitPurge { elapsed_ms: 0 });
    }
    if context.now.0.saturating_sub(since.0) < PURGE_WAIT_STEP_MS {
        state.purge_waits_since = Some(since);
        return None;
    }
    Some(DataCommand::AwaitPurge {
        elapsed_ms: PURGE_WAIT_STEP_MS,
    })
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{DataCommand, SegmentState, WorkKind};
    use quorate_types::limits::{DROPPED_SEGMENT_TTL_MS, SEGMENT_AGE_MS_MAX, SEGMENTS_PER_COMMAND_MAX};

    use crate::fixture::TestCluster;

    #[test]
    fn an_idle_segment_is_sealed_after_a_while() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        let collection = cluster.create_collection("a", 1);
        cluster.run_until_idle();
        let segment = cluster.growing_segment(collection);
        let state = |cluster: &TestCluster| {
            let segment = cluster.image().segment(collection, segment);
            segment.map(|segment| segment.state)
        };
        cluster.plan_once();
        assert_eq!(state(&cluster), Some(SegmentState::Growing));
        let plan = cluster.dry_run();
        assert!(plan.next_run_at.is_some(), "the planner schedules its next scan");
        cluster.now_ms += SEGMENT_AGE_MS_MAX;
        cluster.plan_once();
        assert_ne!(state(&cluster), Some(SegmentState::Growing));
    }

    #[test]
    fn a_dropped_segment_is_purged_only_when_the_clock_is_trusted() {
        let mut cluster = TestCluster::new();
        let collection = cluster.create_collection("a", 1);
        let segment = cluster.growing_segment(collection);
        let segments = vec![segment];
        cluster.apply(&DataCommand::DropSegments { collection, segments }.into());
        for may_purge in [false, true] {
            cluster.now_ms += DROPPED_SEGMENT_TTL_MS;
            cluster.limits.may_purge = may_purge;
            cluster.run_until_idle();
            assert_eq!(cluster.image().segment(collection, segment).is_none(), may_purge);
        }
    }

    #[test]
    fn frequent_restarts_with_a_wrong_clock_purge_neither_early_nor_never() {
        let mut cluster = TestCluster::new();
        cluster.limits.may_purge = false;
        let collection = cluster.create_collection("a", 1);
        let mut dropped = Vec::new();
        for minute in 0..900 {
            if minute % 20 == 0 {
                cluster.state = crate::PlannerState::default();
                cluster.now_ms += 10 * DROPPED_SEGMENT_TTL_MS;
                let count = if minute == 0 {
                    SEGMENTS_PER_COMMAND_MAX + 1
                } else {
                    1
                };
                for _ in 0..count {
                    let segments = vec![cluster.growing_segment(collection)];
                    dropped.push((segments[0], minute));
                    cluster.apply(&DataCommand::DropSegments { collection, segments }.into());
                }
            }
            cluster.now_ms += 60_000;
            while let Some(command) = cluster.dry_run().commands.pop() {
                cluster.apply(&command.into());
            }
            let image = cluster.image();
            dropped.retain(|(segment, at)| {
                let (is_kept, age) = (image.segment(collection, *segment).is_some(), minute - at);
                assert!(
                    if is_kept { age < 420 } else { age >= 180 },
                    "after {age} minutes"
                );
                is_kept
            });
        }
        cluster.image().audit().expect("the state is consistent");
    }

    #[test]
    fn assignments_of_a_lost_worker_are_reclaimed_and_reassigned() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        for collection in 0..600 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        cluster.run_until_idle();
        cluster.end_session("d1");
        let plan = cluster.dry_run();
        assert_eq!(
            plan.commands.len(),
            2,
            "600 assignments need two reclaim commands"
        );
        cluster.add_worker("d2", "", &[]);
        cluster.run_until_idle();
        assert_eq!(cluster.assignments_per_worker(WorkKind::DataChannel), "d2:600");
        assert!(
            cluster.image().worker(cluster.worker_ids["d1"]).is_none(),
            "the worker is removed"
        );
    }
}

//! The rules that run before placement: reclaim the assignments of lost workers, advance background jobs, and
//! seal or purge segments by age.

use quorate_coordinator::{CoordinatorCommand, DataCommand, WorkCommand};
use quorate_types::LogTime;
use quorate_types::limits::{RECLAIMED_PER_COMMAND_MAX, SEGMENTS_PER_COMMAND_MAX};

use crate::context::Context;
use crate::state::PlannerState;

/// The interval between scans for segments to seal or purge. A scan visits all growing segments.
const SEGMENT_SCAN_INTERVAL_MS: u64 = 1_000;

pub(crate) fn reclaim_from_lost_workers(context: &mut Context<'_>) -> Vec<CoordinatorCommand> {
    let commands = |&(worker, remaining): &(_, u64)| {
        let commands = remaining.div_ceil(RECLAIMED_PER_COMMAND_MAX as u64) as usize;
        std::iter::repeat_n(WorkCommand::Reclaim { worker }, commands)
    };
    let mut reclaims = context.pool.lost.iter().flat_map(commands);
    let batch = reclaims
        .by_ref()
        .take(context.limits.reclaims_per_plan)
        .map(CoordinatorCommand::Work)
        .collect();
    let has_more = reclaims.next().is_some();
    context.must_run_again |= has_more;
    batch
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
    if now < state.segment_scan_at {
        context.run_again_at(state.segment_scan_at);
        return Vec::new();
    }
    let segments: Vec<_> = image
        .segments_to_seal(now)
        .take(SEGMENTS_PER_COMMAND_MAX)
        .collect();
    let must_purge = context.limits.may_purge && image.has_segments_to_purge(now);
    let is_complete = segments.len() < SEGMENTS_PER_COMMAND_MAX && !must_purge;
    if is_complete {
        state.segment_scan_at = LogTime(now.0.saturating_add(SEGMENT_SCAN_INTERVAL_MS));
        context.run_again_at(state.segment_scan_at);
    }
    let seal = (!segments.is_empty()).then_some(DataCommand::SealSegments { segments });
    let purge = must_purge.then_some(DataCommand::PurgeSegments);
    seal.into_iter()
        .chain(purge)
        .map(CoordinatorCommand::Data)
        .collect()
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{DataCommand, SegmentState, WorkKind};
    use quorate_types::limits::{DROPPED_SEGMENT_TTL_MS, SEGMENT_AGE_MS_MAX};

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

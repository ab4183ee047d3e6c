//! The rules that run before placement: reclaim the assignments of lost workers, advance background jobs, and
//! seal or purge segments by age.

use quorate_coordinator::{CoordinatorCommand, DataCommand, WorkCommand};
use quorate_types::LogTime;
use quorate_types::limits::{RECLAIMED_PER_COMMAND_MAX, SEGMENTS_PER_COMMAND_MAX};

use crate::context::Context;
use crate::state::PlannerState;

/// The interval between scans for segments to seal or purge. A scan visits all growing segments.
const SEGMENT_SCAN_INTERVAL_MS: u64 = 1_000;

pub(crate) fn reclaim(context: &mut Context<'_>) -> Vec<CoordinatorCommand> {
    let commands = |&(worker, remaining): &(_, u64)| {
        let commands = remaining.div_ceil(RECLAIMED_PER_COMMAND_MAX as u64) as usize;
        std::iter::repeat_n(WorkCommand::Reclaim { worker }, commands)
    };
    let mut reclaims = context.pool.gone.iter().flat_map(commands);
    let batch = reclaims
        .by_ref()
        .take(context.limits.reclaims)
        .map(CoordinatorCommand::Work)
        .collect();
    let more = reclaims.next().is_some();
    context.more |= more;
    batch
}

/// Advances each background job (a large change, such as dropping all segments of a collection) by a few
/// steps. The steps can be in flight together, because each continues where the previous one stopped.
pub(crate) fn step(context: &mut Context<'_>) -> Vec<CoordinatorCommand> {
    let jobs: Vec<_> = context.image.jobs().take(context.limits.steps).collect();
    let all = jobs.iter().copied().cycle();
    let steps = if jobs.is_empty() { 0 } else { context.limits.steps };
    all.take(steps)
        .map(|job| CoordinatorCommand::Work(WorkCommand::Step(job)))
        .collect()
}

/// Seals segments that are old, idle or have no rows allocated, and purges those that were dropped long ago.
pub(crate) fn seal_and_purge(context: &mut Context<'_>, state: &mut PlannerState) -> Vec<CoordinatorCommand> {
    let (image, now) = (context.image, context.now);
    if now < state.segment_scan_at {
        context.wake_at(state.segment_scan_at);
        return Vec::new();
    }
    let segments: Vec<_> = image
        .segments_to_seal(now)
        .take(SEGMENTS_PER_COMMAND_MAX)
        .collect();
    let must_purge = image.has_segments_to_purge(now);
    let is_complete = segments.len() < SEGMENTS_PER_COMMAND_MAX && !must_purge;
    if is_complete {
        state.segment_scan_at = LogTime(now.0.saturating_add(SEGMENT_SCAN_INTERVAL_MS));
        context.wake_at(state.segment_scan_at);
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
    use quorate_coordinator::{SegmentState, WorkKind};
    use quorate_types::limits::SEGMENT_AGE_MS_MAX;

    use crate::fixture::World;
    use crate::plan;

    #[test]
    fn an_idle_segment_is_sealed_after_a_while() {
        let mut world = World::new();
        world.join("d1", "", &[]);
        let collection = world.create("a", 1);
        world.run_until_idle();
        let segment = world.growing_segment(collection);
        let state = |world: &World| {
            let segment = world.image().segment(collection, segment);
            segment.map(|segment| segment.state)
        };
        world.run();
        assert_eq!(state(&world), Some(SegmentState::Growing));
        let plan = plan(&world.image(), world.now(), &mut world.state, &world.limits);
        assert!(plan.due.is_some(), "the planner schedules its next scan");
        world.now_ms += SEGMENT_AGE_MS_MAX;
        world.run();
        assert_ne!(state(&world), Some(SegmentState::Growing));
    }

    #[test]
    fn assignments_of_a_lost_worker_are_reclaimed_and_reassigned() {
        let mut world = World::new();
        world.join("d1", "", &[]);
        for collection in 0..600 {
            world.create(&format!("c{collection}"), 1);
        }
        world.run_until_idle();
        world.end_session("d1");
        let plan = plan(&world.image(), world.now(), &mut world.state, &world.limits);
        assert_eq!(
            plan.commands.len(),
            2,
            "600 assignments need two reclaim commands"
        );
        world.join("d2", "", &[]);
        world.run_until_idle();
        assert_eq!(world.assignments_per_worker(WorkKind::DataChannel), "d2:600");
        assert!(
            world.image().worker(world.ids["d1"]).is_none(),
            "the worker is removed"
        );
    }
}

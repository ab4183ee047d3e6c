//! The rules that run before placement: reclaim the assignments of lost workers, advance background jobs, and
//! seal or purge segments by age.

use quorate_machine::{Command, DataCommand, WorkCommand};
use quorate_types::LogTime;
use quorate_types::limits::{RECLAIMED_PER_COMMAND_MAX, SEGMENTS_PER_COMMAND_MAX};

use crate::context::Context;
use crate::state::PlannerState;

/// Between two looks at segments whose time may have come, milliseconds. A look goes through those that take rows now.
const TIDY_INTERVAL_MS: u64 = 1_000;

/// Takes back what was given to workers that are gone.
pub(crate) fn reclaim(context: &mut Context<'_>) -> Vec<Command> {
    let commands = |&(worker, left): &(_, u64)| {
        let commands = left.div_ceil(RECLAIMED_PER_COMMAND_MAX as u64) as usize;
        std::iter::repeat_n(WorkCommand::Reclaim { worker }, commands)
    };
    let mut all = context.pool.gone.iter().flat_map(commands);
    let now = all
        .by_ref()
        .take(context.limits.reclaims)
        .map(Command::Work)
        .collect();
    let more = all.next().is_some();
    context.more |= more;
    now
}

/// Goes on with the chores: a few steps of each, all in flight at once, since where one stops the next one goes on.
pub(crate) fn step(context: &mut Context<'_>) -> Vec<Command> {
    let chores: Vec<_> = context.image.chores().take(context.limits.steps).collect();
    let all = chores.iter().copied().cycle();
    let steps = if chores.is_empty() {
        0
    } else {
        context.limits.steps
    };
    all.take(steps)
        .map(|chore| Command::Work(WorkCommand::Step(chore)))
        .collect()
}

/// Seals segments that are old, idle or promised to nobody, and forgets those that were dropped long ago.
pub(crate) fn tidy(context: &mut Context<'_>, state: &mut PlannerState) -> Vec<Command> {
    let (image, now) = (context.image, context.now);
    if now < state.tidy_from {
        context.due_at(state.tidy_from);
        return Vec::new();
    }
    let segments: Vec<_> = image
        .segments_to_seal(now)
        .take(SEGMENTS_PER_COMMAND_MAX)
        .collect();
    let forgets = image.has_segments_to_forget(now);
    let is_all = segments.len() < SEGMENTS_PER_COMMAND_MAX && !forgets;
    if is_all {
        state.tidy_from = LogTime(now.0.saturating_add(TIDY_INTERVAL_MS));
        context.due_at(state.tidy_from);
    }
    let seal = (!segments.is_empty()).then_some(DataCommand::SealSegments { segments });
    let forget = forgets.then_some(DataCommand::ForgetSegments);
    seal.into_iter().chain(forget).map(Command::Data).collect()
}

#[cfg(test)]
mod tests {
    use quorate_machine::{SegmentState, WorkKind};
    use quorate_types::limits::SEGMENT_AGE_MS_MAX;

    use crate::fixture::World;
    use crate::plan;

    #[test]
    fn a_segment_that_nobody_fills_is_sealed_after_a_while() {
        let mut world = World::new();
        world.join("d1", "", &[]);
        let collection = world.create("a", 1);
        world.settle();
        let segment = world.grow(collection);
        let state = |world: &World| {
            let segment = world.image().segment(collection, segment);
            segment.map(|segment| segment.state)
        };
        world.run();
        assert_eq!(state(&world), Some(SegmentState::Growing));
        let plan = plan(&world.image(), world.now(), &mut world.state, &world.limits);
        assert!(plan.due.is_some(), "it looks again by itself");
        world.now_ms += SEGMENT_AGE_MS_MAX;
        world.run();
        assert_ne!(state(&world), Some(SegmentState::Growing));
    }

    #[test]
    fn what_a_worker_left_is_taken_back_and_given_to_others() {
        let mut world = World::new();
        world.join("d1", "", &[]);
        for collection in 0..600 {
            world.create(&format!("c{collection}"), 1);
        }
        world.settle();
        world.leave("d1");
        let plan = plan(&world.image(), world.now(), &mut world.state, &world.limits);
        assert_eq!(plan.commands.len(), 2, "as many commands as it takes");
        world.join("d2", "", &[]);
        world.settle();
        assert_eq!(world.spread(WorkKind::DataChannel), "d2:600");
        assert!(world.image().worker(world.ids["d1"]).is_none(), "it is forgotten");
    }
}

//! Explains why an assignment is where it is, or what it is waiting for.
//!
//! Explanations use the planner's own rules and only the current state, so any replica can give them. They do
//! not cover past moves.

mod absent;
mod phrases;
#[cfg(test)]
mod tests;

use quorate_coordinator::{
    Assignment, CoordinatorState, QueryReplicaId, WorkItemId, WorkKind, WorkState, WorkerId,
};
use quorate_types::{Epoch, LogTime};

use crate::balance::{better_worker, is_failing, is_unbalanced};
use crate::context::Context;
use crate::limits::Limits;
use crate::misplaced::{Misplacement, misplacement};
use crate::placement;
use crate::selection::{Choice, Ineligible};
use crate::state::PlannerState;
use phrases::{no_eligible_worker, seconds, worker_name};

/// The state of an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AssignmentState {
    /// The assignment does not exist. The sentences say why, and what would change that.
    Absent,
    /// It is waiting for a worker.
    Unassigned,
    /// It failed, and is waiting for its retry delay to pass.
    AwaitingRetry,
    /// It is assigned to a worker that has not yet confirmed that it serves it.
    Assigned,
    /// A worker has confirmed that it serves it.
    Held,
    /// It is moving from one worker to another.
    Moving,
    /// It is no longer needed, but a worker has not released it yet.
    Retiring,
}

/// The state of one assignment, and the reasons for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The work item that is explained.
    pub work: WorkItemId,
    /// The state of the assignment.
    pub state: AssignmentState,
    /// The worker that it is assigned to.
    pub holder: Option<WorkerId>,
    /// The worker that the assignment is moving to.
    pub next: Option<WorkerId>,
    /// Complete sentences: the state, then the reason, then what happens next.
    pub sentences: Vec<String>,
}

/// Explains each assignment independently. `now` is the time on the planner's clock.
#[must_use]
pub fn explain(image: &CoordinatorState, now: LogTime, works: &[WorkItemId]) -> Vec<Explanation> {
    let (mut state, limits) = (PlannerState::default(), Limits::default());
    let mut context = Context::new(image, now, &mut state, &limits);
    works
        .iter()
        .map(|work| explain_one(&mut context, *work))
        .collect()
}

/// Explains why the state machine would reject moving an assignment to a worker, if that worker is the
/// reason.
#[must_use]
pub fn explain_rejected_move(
    image: &CoordinatorState,
    now: LogTime,
    work: WorkItemId,
    to: WorkerId,
) -> Option<String> {
    let (mut state, limits) = (PlannerState::default(), Limits::default());
    let context = Context::new(image, now, &mut state, &limits);
    let Some(index) = context.workers.index_of(to) else {
        return Some(format!("Worker {to} is gone."));
    };
    let kind = work.kind().worker_kind();
    let worker = &context.workers.live[index];
    if worker.kind != kind {
        return Some(format!(
            "This assignment needs {}; {} is {}.",
            phrases::with_article(kind),
            worker.profile.name,
            phrases::with_article(worker.kind)
        ));
    }
    let reason = match work {
        WorkItemId::QueryChannel {
            replica, collection, ..
        }
        | WorkItemId::QuerySegment {
            replica, collection, ..
        } => {
            // A query node may serve only one replica of a collection.
            let served = image.replica_served_by(to, collection);
            served
                .filter(|served| *served != replica)
                .map(Ineligible::ServesReplica)
        }
        WorkItemId::DataChannel { .. } | WorkItemId::IndexTask { .. } => None,
    };
    let reason = reason.or_else(|| worker.draining.then_some(Ineligible::Draining))?;
    Some(phrases::reason_sentence(reason, &worker.profile.name))
}

fn explain_one(context: &mut Context<'_>, work: WorkItemId) -> Explanation {
    let Some(work_state) = context.image.work_state(work) else {
        return Explanation {
            work,
            state: AssignmentState::Absent,
            holder: None,
            next: None,
            sentences: absent::why_absent(context, work),
        };
    };
    let (state, mut sentences) = match work_state.holder {
        _ if work_state.retired => (AssignmentState::Retiring, explain_retiring(context, &work_state)),
        None => explain_unassigned(context, work, &work_state),
        Some(holder) => match work_state
            .next
            .filter(|_| context.workers.index_of(holder).is_some())
        {
            Some(next) => (
                AssignmentState::Moving,
                explain_moving(context, work, &work_state, (holder, next)),
            ),
            None => explain_assigned(context, work, &work_state, holder),
        },
    };
    if !work_state.retired
        && let Some(interim_note) = absent::interim_serving_note(context, work)
    {
        sentences.insert(1, interim_note);
    }
    if work_state.failures > 0 {
        sentences.push(phrases::failure_sentence(&work_state));
    }
    if let count @ 2.. = work_state.crash_count() {
        sentences.push(format!(
            "It has been in {count} crashes of workers since its last lasting run."
        ));
    }
    if work_state.is_set_aside() {
        sentences.push("It is set aside, because it fails on workers that can do other work; run `quorate workers retry` to retry it now.".to_owned());
    }
    sentences.extend(phrases::sick_workers(context, work.kind()));
    Explanation {
        work,
        state,
        holder: work_state.holder,
        next: work_state.next,
        sentences: sentences
            .iter()
            .map(|sentence| phrases::capitalize(sentence))
            .collect(),
    }
}

fn explain_retiring(context: &Context<'_>, work_state: &WorkState) -> Vec<String> {
    let workers = [work_state.holder, work_state.next, work_state.former];
    let names: Vec<_> = workers
        .into_iter()
        .flatten()
        .map(|id| worker_name(context, id))
        .collect();
    let has = if names.len() == 1 { "has" } else { "have" };
    vec![format!(
        "The assignment is no longer needed; {} {has} not released it yet.",
        phrases::join_names(&names)
    )]
}

fn explain_unassigned(
    context: &mut Context<'_>,
    work: WorkItemId,
    work_state: &WorkState,
) -> (AssignmentState, Vec<String>) {
    // A segment's rows may still be served, by its shard leader.
    let no_holder = match work.kind() {
        WorkKind::QuerySegment => "No query node has loaded the segment",
        WorkKind::DataChannel | WorkKind::QueryChannel | WorkKind::IndexTask => {
            "No worker holds this assignment"
        }
    };
    if work_state.free_at > context.now {
        let left_ms = work_state.free_at.0.saturating_sub(context.now.0);
        let sentence = format!("{no_holder}; it will be retried in {}.", seconds(left_ms));
        return (AssignmentState::AwaitingRetry, vec![sentence]);
    }
    let next = match placement::choose(context, &mut PlannerState::default(), work, work_state) {
        Choice::WaitUntil(time) => format!(
            "Its workers keep crashing, so it waits for up to {}.",
            seconds(time.0.saturating_sub(context.now.0))
        ),
        Choice::Worker(index) => format!(
            "It is queued for placement; {} would get it now.",
            worker_name(context, context.workers.live[index].id)
        ),
        Choice::NoWorker => no_eligible_worker(
            &ineligible_workers(context, work, work_state),
            work.kind().worker_kind(),
        ),
    };
    (AssignmentState::Unassigned, vec![format!("{no_holder}."), next])
}

/// The name of each worker of the right kind, other than the holder, that cannot take `work`, and why not.
fn ineligible_workers(
    context: &mut Context<'_>,
    work: WorkItemId,
    work_state: &WorkState,
) -> Vec<(Ineligible, String)> {
    let split = context.replica_split_for(work);
    let kind = work.kind().worker_kind();
    let live = context.workers.live.iter().enumerate();
    let others = live.filter(|(_, worker)| worker.kind == kind && Some(worker.id) != work_state.holder);
    let ineligible = others.map(|(index, worker)| {
        let for_now = match worker.faults_in(work.kind()) {
            Some(faults) if faults.sick => Ineligible::Sick,
            _ if !worker.has_free_slot(work.kind()) => Ineligible::NoFreeSlot,
            None if work_state.failure_on(&worker.profile.name).is_none() => Ineligible::Busy,
            _ => Ineligible::Failing,
        };
        let reason = context.why_ineligible(index, work, &split).unwrap_or(for_now);
        (reason, worker.profile.name.clone())
    });
    ineligible.collect()
}

fn explain_moving(
    context: &Context<'_>,
    work: WorkItemId,
    work_state: &WorkState,
    (holder, next): (WorkerId, WorkerId),
) -> Vec<String> {
    let (from, to) = (worker_name(context, holder), worker_name(context, next));
    let how = if work.kind().is_exclusive() {
        format!("{to} gets it once {from} has released it.")
    } else {
        format!("{from} serves it until {to} holds it.")
    };
    let is_draining = context
        .workers
        .index_of(holder)
        .is_some_and(|index| context.workers.live[index].draining);
    let why = if is_draining {
        format!("It is moving because {from} is draining.")
    } else if work_state.stays_until > context.now {
        "It was moved manually.".to_owned()
    } else if context
        .workers
        .index_of(next)
        .is_some_and(|index| context.workers.live[index].faults_in(work.kind()).is_some())
    {
        format!("The move is a trial of {to}, which has failed before.")
    } else {
        "It is moving to balance the load or to free a node for another replica.".to_owned()
    };
    vec![format!("The assignment is moving from {from} to {to}."), how, why]
}

fn explain_assigned(
    context: &mut Context<'_>,
    work: WorkItemId,
    work_state: &WorkState,
    holder: WorkerId,
) -> (AssignmentState, Vec<String>) {
    let worker = worker_name(context, holder);
    let Some(index) = context.workers.index_of(holder) else {
        let gone = format!("It was assigned to {worker}; it will be reassigned.");
        return (AssignmentState::Assigned, vec![gone]);
    };
    let session = context.image.worker(holder).and_then(|worker| worker.session);
    let epoch = session.and_then(|session| context.image.session(session));
    let epoch = epoch.map_or(Epoch(0), |session| session.epoch);
    let assignment = context.image.assignment(holder, work);
    let is_held = assignment.is_some_and(|assignment| assignment.is_held(epoch));
    let how = match assignment {
        Some(assignment) => confirmation_sentence(&worker, assignment, epoch),
        None => format!("It is assigned to {worker}."),
    };
    let mut sentences = vec![how];
    if let Some(former) = work_state.former {
        let former = worker_name(context, former);
        sentences.push(format!("{former} held it before and has not released it yet."));
    }
    sentences.push(why_it_stays(context, work, work_state, index));
    let state = if is_held {
        AssignmentState::Held
    } else {
        AssignmentState::Assigned
    };
    (state, sentences)
}

fn confirmation_sentence(worker: &str, assignment: Assignment, epoch: Epoch) -> String {
    if assignment.is_held(epoch) {
        format!("{worker} holds it.")
    } else if assignment.held_epoch == Epoch(0) {
        format!("It is assigned to {worker}, which has not confirmed it yet.")
    } else if assignment.held_epoch != epoch {
        format!("{worker} held it before restarting and has not confirmed it again yet.")
    } else {
        format!("{worker} holds an older generation of it and has not confirmed the new one yet.")
    }
}

fn why_it_stays(context: &mut Context<'_>, work: WorkItemId, work_state: &WorkState, index: usize) -> String {
    let kind = work.kind();
    let worker = worker_name(context, context.workers.live[index].id);
    if work_state.revoked {
        return format!("{worker} has missed its deadline, and must release it.");
    }
    if kind == WorkKind::IndexTask {
        return "It stays there until the index is built.".to_owned();
    }
    let (is_pinned, is_paused) = (
        work_state.stays_until > context.now,
        context.image.balance().paused,
    );
    if let Some(why) = why_it_must_leave(context, work, index, !is_pinned && !is_paused) {
        return match context.choose_target(work, work_state, index) {
            Some(to) if context.workers.live[to].faults_in(kind).is_none() => {
                let to = worker_name(context, context.workers.live[to].id);
                format!("{worker} {why}; the assignment will move to {to} when fewer moves are in progress.")
            }
            _ => format!(
                "{worker} {why}, but keeps the assignment for now. {}",
                no_eligible_worker(&ineligible_workers(context, work, work_state), kind.worker_kind())
            ),
        };
    }
    if is_pinned {
        return phrases::pinned_by_manual_move(work_state.stays_until.0 - context.now.0);
    }
    if is_paused {
        return "It stays there because balancing is paused.".to_owned();
    }
    if is_failing(work_state) || context.workers.live[index].is_on_trial_with(work) {
        return "It stays there until this attempt has ended.".to_owned();
    }
    let Some(to) = better_worker(context, work, work_state, index) else {
        return "It stays there: no eligible worker has a load low enough to justify a move.".to_owned();
    };
    let (source, target) = (&context.workers.live[index], &context.workers.live[to]);
    let to = worker_name(context, target.id);
    if target.faults_in(kind).is_some() {
        return format!("It stays there unless {to}, which has failed before, passes a trial.");
    }
    let why = if is_unbalanced(source.utilization(kind), target.utilization(kind)) {
        "has over 10% less load"
    } else {
        "has no channel of this collection"
    };
    format!("{to} {why}, so this or another assignment of {worker} will move there, a few at a time.")
}

fn why_it_must_leave(
    context: &mut Context<'_>,
    work: WorkItemId,
    index: usize,
    may_balance: bool,
) -> Option<&'static str> {
    if context.workers.live[index].draining {
        return Some("is draining");
    }
    if work.kind() == WorkKind::DataChannel {
        return None;
    }
    match misplacement(context, index, work.collection(), QueryReplicaId(work.scope()))? {
        Misplacement::InOtherGroup => Some("is in another resource group"),
        Misplacement::Uneven if !may_balance => None,
        Misplacement::Needed | Misplacement::Uneven => Some("is needed for another replica"),
    }
}

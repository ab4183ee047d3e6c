//! Explains why an assignment is where it is, or what it is waiting for.
//!
//! Explanations use the planner's own rules and only the current state, so any replica can give them. They do
//! not cover past moves.

mod absent;
mod phrases;
#[cfg(test)]
mod tests;

use quorate_coordinator::{Assignment, CoordinatorState, WorkItemId, WorkKind, WorkState, WorkerId};
use quorate_types::{Epoch, LogTime};

use crate::balance::is_worth_moving;
use crate::context::Context;
use crate::limits::Limits;
use crate::selection::Ineligible;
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
    let Some(index) = context.pool.index_of(to) else {
        return Some(format!("Worker {to} is gone."));
    };
    let kind = work.kind().worker_kind();
    let worker = &context.pool.live[index];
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
            .filter(|_| context.pool.index_of(holder).is_some())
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
        let left_ms = work_state.free_at.0 - context.now.0;
        let sentence = format!("{no_holder}; it will be retried in {}.", seconds(left_ms));
        return (AssignmentState::AwaitingRetry, vec![sentence]);
    }
    let next = match context.choose_worker(work, work_state.failures) {
        Some(index) => format!(
            "It is queued for placement; {} would get it now.",
            worker_name(context, context.pool.live[index].id)
        ),
        None => no_eligible_worker(
            &ineligible_workers(context, work, None),
            work.kind().worker_kind(),
        ),
    };
    (AssignmentState::Unassigned, vec![format!("{no_holder}."), next])
}

/// The name of each worker of the right kind, other than `except`, that cannot take `work`, and why not.
fn ineligible_workers(
    context: &mut Context<'_>,
    work: WorkItemId,
    except: Option<WorkerId>,
) -> Vec<(Ineligible, String)> {
    let split = context.replica_split_for(work);
    let kind = work.kind().worker_kind();
    let live = context.pool.live.iter().enumerate();
    let others = live.filter(|(_, worker)| worker.kind == kind && Some(worker.id) != except);
    let ineligible = others.filter_map(|(index, worker)| {
        let reason = context.why_ineligible(index, work, &split)?;
        Some((reason, worker.profile.name.clone()))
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
        .pool
        .index_of(holder)
        .is_some_and(|index| context.pool.live[index].draining);
    let why = if is_draining {
        format!("It is moving because {from} is draining.")
    } else if work_state.stays_until > context.now {
        "It was moved manually.".to_owned()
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
    let Some(index) = context.pool.index_of(holder) else {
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
    let worker = &context.pool.live[index];
    let (id, worker, draining) = (worker.id, worker_name(context, worker.id), worker.draining);
    if kind == WorkKind::IndexTask {
        return "It stays there until the index is built.".to_owned();
    }
    let to = context.choose_worker(work, /* failures */ 0);
    let to = to.filter(|to| *to != index);
    match to {
        Some(to) if draining => {
            let to = worker_name(context, context.pool.live[to].id);
            format!(
                "{worker} is draining; the assignment will move to {to} when fewer moves are in progress."
            )
        }
        None if draining => {
            let ineligible = ineligible_workers(context, work, Some(id));
            format!(
                "{worker} is draining, but keeps the assignment for now. {}",
                no_eligible_worker(&ineligible, kind.worker_kind())
            )
        }
        _ if work_state.stays_until > context.now => {
            phrases::pinned_by_manual_move(work_state.stays_until.0 - context.now.0)
        }
        Some(_) if context.image.balance().paused => "It stays there because balancing is paused.".to_owned(),
        Some(to) if is_worth_moving(context, work, index, to, work_state.weight) => {
            let to = worker_name(context, context.pool.live[to].id);
            format!(
                "{to} has over 10% less load, so this or another assignment of {worker} will move there, \
                 a few at a time."
            )
        }
        _ => "It stays there: no eligible worker has a load low enough to justify a move.".to_owned(),
    }
}

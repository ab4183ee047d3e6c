//! Why a work is where it is, why nobody holds it yet, and what it waits for: in words, from the state alone.
//!
//! Promises: the words follow from the same rules that make the plans, so they cannot say anything else; any replica gives them.
//! Left out on purpose: the past. The state knows what is, not who moved what when.

mod absent;
#[cfg(test)]
mod tests;
mod words;

use quorate_machine::{Assignment, Holding, Image, Work, WorkKind, WorkerId};
use quorate_types::{Epoch, LogTime};

use crate::balance::is_worth;
use crate::choice::Hindrance;
use crate::desk::Desk;
use crate::limits::Limits;
use crate::memory::Memory;
use words::{name, nobody_can, seconds};

/// Where a work stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// There is no such work; the sentences say why, and what would change it.
    Absent,
    /// Somebody is looked for.
    Free,
    /// It failed, and nobody is looked for yet.
    Resting,
    /// A worker was given it and does not hold it yet.
    Given,
    /// A worker holds it.
    Held,
    /// It is on its way from one worker to another.
    Moving,
    /// Nobody is to hold it any more, and somebody does still.
    Leaving,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// What.
    pub work: Work,
    /// Where it stands.
    pub standing: Standing,
    /// The worker that it is given to.
    pub holder: Option<WorkerId>,
    /// The worker that takes over.
    pub next: Option<WorkerId>,
    /// Whole sentences: first how it is, then why, then what comes next.
    pub sentences: Vec<String>,
}

/// Explains works, each by itself. `now` is as in [`plan`](crate::plan).
#[must_use]
pub fn explain(image: &Image, now: LogTime, works: &[Work]) -> Vec<Explanation> {
    let (mut memory, limits) = (Memory::default(), Limits::default());
    let mut desk = Desk::new(image, now, &mut memory, &limits);
    works.iter().map(|work| explain_one(&mut desk, *work)).collect()
}

/// Why the machine does not give a work to a worker, as far as the worker is the reason.
#[must_use]
pub fn objection(image: &Image, now: LogTime, work: Work, to: WorkerId) -> Option<String> {
    let (mut memory, limits) = (Memory::default(), Limits::default());
    let desk = Desk::new(image, now, &mut memory, &limits);
    let Some(at) = desk.crew.find(to) else {
        return Some(format!("Worker {to} is gone."));
    };
    let kind = work.kind().worker();
    let hand = &desk.crew.hands[at];
    if hand.kind != kind {
        return Some(format!(
            "This assignment needs {}; {} is {}.",
            words::one(kind),
            hand.face.name,
            words::one(hand.kind)
        ));
    }
    let hindrance = match work {
        Work::QueryChannel {
            replica, collection, ..
        }
        | Work::QuerySegment {
            replica, collection, ..
        } => {
            let served = image.replica_at(to, collection);
            served.filter(|served| *served != replica).map(Hindrance::Serves)
        }
        Work::DataChannel { .. } | Work::IndexTask { .. } => None,
    };
    let hindrance = hindrance.or_else(|| hand.draining.then_some(Hindrance::Draining))?;
    Some(words::because_of(hindrance, &hand.face.name))
}

fn explain_one(desk: &mut Desk<'_>, work: Work) -> Explanation {
    let Some(holding) = desk.image.holding(work) else {
        return Explanation {
            work,
            standing: Standing::Absent,
            holder: None,
            next: None,
            sentences: absent::absent(desk, work),
        };
    };
    let (standing, mut sentences) = match holding.holder {
        _ if holding.retired => (Standing::Leaving, leaving(desk, &holding)),
        None => free(desk, work, &holding),
        Some(holder) => match holding.next.filter(|_| desk.crew.find(holder).is_some()) {
            Some(next) => (Standing::Moving, moving(desk, work, &holding, (holder, next))),
            None => given(desk, work, &holding, holder),
        },
    };
    if !holding.retired
        && let Some(meanwhile) = absent::meanwhile(desk, work)
    {
        sentences.insert(1, meanwhile);
    }
    if holding.failures > 0 {
        sentences.push(words::failed(&holding));
    }
    Explanation {
        work,
        standing,
        holder: holding.holder,
        next: holding.next,
        sentences: sentences
            .iter()
            .map(|sentence| words::capital(sentence))
            .collect(),
    }
}

fn leaving(desk: &Desk<'_>, holding: &Holding) -> Vec<String> {
    let workers = [holding.holder, holding.next, holding.former];
    let names: Vec<_> = workers.into_iter().flatten().map(|id| name(desk, id)).collect();
    let has = if names.len() == 1 { "has" } else { "have" };
    vec![format!(
        "The assignment is no longer needed; {} {has} not released it yet.",
        words::list(&names)
    )]
}

fn free(desk: &mut Desk<'_>, work: Work, holding: &Holding) -> (Standing, Vec<String>) {
    // Its rows may well be served, by its shard's leader.
    let nobody = match work.kind() {
        WorkKind::QuerySegment => "No query node has loaded the segment",
        WorkKind::DataChannel | WorkKind::QueryChannel | WorkKind::IndexTask => {
            "No worker holds this assignment"
        }
    };
    if holding.free_at > desk.now {
        let left_ms = holding.free_at.0 - desk.now.0;
        let rests = format!("{nobody}; it will be retried in {}.", seconds(left_ms));
        return (Standing::Resting, vec![rests]);
    }
    let next = match desk.choose(work, holding.failures) {
        Some(at) => format!(
            "It is queued for placement; {} would get it now.",
            name(desk, desk.crew.hands[at].id)
        ),
        None => nobody_can(&hindrances(desk, work, None), work.kind().worker()),
    };
    (Standing::Free, vec![format!("{nobody}."), next])
}

/// Why each worker of the right kind, but for one, does not get a work.
fn hindrances(desk: &mut Desk<'_>, work: Work, but: Option<WorkerId>) -> Vec<(Hindrance, String)> {
    let shares = desk.shares_for(work);
    let kind = work.kind().worker();
    let hands = desk.crew.hands.iter().enumerate();
    let others = hands.filter(|(_, hand)| hand.kind == kind && Some(hand.id) != but);
    let hindered = others.filter_map(|(at, hand)| {
        let hindrance = desk.hindrance(at, work, &shares)?;
        Some((hindrance, hand.face.name.clone()))
    });
    hindered.collect()
}

fn moving(
    desk: &Desk<'_>,
    work: Work,
    holding: &Holding,
    (holder, next): (WorkerId, WorkerId),
) -> Vec<String> {
    let (from, to) = (name(desk, holder), name(desk, next));
    let how = if work.kind().is_exclusive() {
        format!("{to} gets it once {from} has released it.")
    } else {
        format!("{from} serves it until {to} holds it.")
    };
    let is_draining = desk
        .crew
        .find(holder)
        .is_some_and(|at| desk.crew.hands[at].draining);
    let why = if is_draining {
        format!("It is moving because {from} is draining.")
    } else if holding.stays_until > desk.now {
        "It was moved manually.".to_owned()
    } else {
        "It is moving to balance the load or to free a node for another replica.".to_owned()
    };
    vec![format!("The assignment is moving from {from} to {to}."), how, why]
}

fn given(desk: &mut Desk<'_>, work: Work, holding: &Holding, holder: WorkerId) -> (Standing, Vec<String>) {
    let worker = name(desk, holder);
    let Some(at) = desk.crew.find(holder) else {
        let gone = format!("It was assigned to {worker}; it will be reassigned.");
        return (Standing::Given, vec![gone]);
    };
    let session = desk.image.worker(holder).and_then(|worker| worker.session);
    let epoch = session.and_then(|session| desk.image.session(session));
    let epoch = epoch.map_or(Epoch(0), |session| session.epoch);
    let assignment = desk.image.assignment(holder, work);
    let is_held = assignment.is_some_and(|assignment| assignment.is_held(epoch));
    let how = match assignment {
        Some(assignment) => held(&worker, assignment, epoch),
        None => format!("It is assigned to {worker}."),
    };
    let mut sentences = vec![how];
    if let Some(former) = holding.former {
        let former = name(desk, former);
        sentences.push(format!("{former} held it before and has not released it yet."));
    }
    sentences.push(stays(desk, work, holding, at));
    let standing = if is_held { Standing::Held } else { Standing::Given };
    (standing, sentences)
}

fn held(worker: &str, assignment: Assignment, epoch: Epoch) -> String {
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

/// Why it is not on its way to another worker.
fn stays(desk: &mut Desk<'_>, work: Work, holding: &Holding, at: usize) -> String {
    let kind = work.kind();
    let hand = &desk.crew.hands[at];
    let (id, worker, draining) = (hand.id, name(desk, hand.id), hand.draining);
    if kind == WorkKind::IndexTask {
        return "It stays there until the index is built.".to_owned();
    }
    let to = desk.choose(work, 0).filter(|to| *to != at);
    match to {
        Some(to) if draining => {
            let to = name(desk, desk.crew.hands[to].id);
            format!(
                "{worker} is draining; the assignment will move to {to} when fewer moves are in progress."
            )
        }
        None if draining => {
            let hindrances = hindrances(desk, work, Some(id));
            format!(
                "{worker} is draining, but keeps the assignment for now. {}",
                nobody_can(&hindrances, kind.worker())
            )
        }
        _ if holding.stays_until > desk.now => words::moved_here(holding.stays_until.0 - desk.now.0),
        Some(_) if desk.image.balance().paused => "It stays there because balancing is paused.".to_owned(),
        Some(to) if is_worth(desk, work, at, to, holding.weight) => {
            let to = name(desk, desk.crew.hands[to].id);
            format!(
                "{to} has over 10% less load, so this or another assignment of {worker} will move there, \
                 a few at a time."
            )
        }
        _ => "It stays there: no eligible worker has a load low enough to justify a move.".to_owned(),
    }
}

//! Builds the English phrases with which the planner explains to an operator where an assignment is and why.

use quorate_coordinator::{WorkState, WorkerId, WorkerKind};

use crate::context::Context;
use crate::selection::Obstacle;

const NAMES_LISTED_MAX: usize = 3;

/// A worker's kind and name, or its id if it is gone.
pub(super) fn name(context: &Context<'_>, id: WorkerId) -> String {
    match context.pool.find(id) {
        Some(index) => {
            let worker = &context.pool.live[index];
            format!("{} {}", worker.kind, worker.profile.name)
        }
        None => format!("worker {id}, which is gone"),
    }
}

/// A worker kind with its article, such as `a data node` or `an index node`.
pub(super) fn with_article(kind: WorkerKind) -> String {
    let article = if kind == WorkerKind::IndexNode { "an" } else { "a" };
    format!("{article} {kind}")
}

pub(super) fn capitalize(sentence: &str) -> String {
    let mut rest = sentence.chars();
    let first = rest.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(rest).collect()
}

/// Joins names as `a`, `a and b` or `a, b and 7 others`.
pub(super) fn list(names: &[String]) -> String {
    match names {
        [] => "no worker".to_owned(),
        [one] => one.clone(),
        _ if names.len() > NAMES_LISTED_MAX => {
            let shown = NAMES_LISTED_MAX - 1;
            format!("{} and {} others", names[..shown].join(", "), names.len() - shown)
        }
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Formats a duration in seconds, rounded down to a tenth.
pub(super) fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1_000, ms % 1_000 / 100)
}

pub(super) fn pinned_by_manual_move(ms: u64) -> String {
    let minutes = ms.div_ceil(60_000);
    format!("It stays there for another {minutes} min because it was moved there manually.")
}

pub(super) fn failed(work_state: &WorkState) -> String {
    let times = match work_state.failures {
        1 => "once".to_owned(),
        failures => format!("{failures} times in a row"),
    };
    format!("It failed {times}; last error: {:?}.", work_state.failure)
}

/// Explains why no worker can take an assignment. `obstacles` lists the workers of the required kind, each
/// with its obstacle.
pub(super) fn no_eligible_worker(obstacles: &[(Obstacle, String)], kind: WorkerKind) -> String {
    let kind = with_article(kind);
    if obstacles.is_empty() {
        return format!("It is waiting for {kind}, and none is available.");
    }
    let mut kinds: Vec<_> = obstacles.iter().map(|(obstacle, _)| *obstacle).collect();
    kinds.sort_unstable();
    kinds.dedup();
    let reason = |obstacle: &Obstacle| {
        let affected = obstacles.iter().filter(|(other, _)| other == obstacle);
        let names: Vec<_> = affected.map(|(_, name)| name.clone()).collect();
        obstacle_clause(*obstacle, &list(&names), names.len() == 1)
    };
    let reasons: Vec<_> = kinds.iter().map(reason).collect();
    format!(
        "It is waiting for {kind} that can take it: {}.",
        reasons.join("; ")
    )
}

pub(super) fn because_of(obstacle: Obstacle, name: &str) -> String {
    format!("{}.", obstacle_clause(obstacle, name, true))
}

fn obstacle_clause(obstacle: Obstacle, names: &str, is_singular: bool) -> String {
    let (is, has, serves) = if is_singular {
        ("is", "has", "serves")
    } else {
        ("are", "have", "serve")
    };
    match obstacle {
        Obstacle::Draining => format!("{names} {is} draining"),
        Obstacle::NoFreeSlot => format!("{names} {has} no free slot"),
        Obstacle::Serves(replica) => {
            format!(
                "{names} {serves} replica {replica} of the collection, and a worker can serve only one \
                 replica"
            )
        }
        Obstacle::ReservedFor(replica) => {
            format!("{names} {is} reserved for replica {replica} of the collection")
        }
        Obstacle::OtherGroup => format!("{names} {is} in another resource group"),
        Obstacle::Deferred => format!("{names} {has} not been considered yet"),
    }
}

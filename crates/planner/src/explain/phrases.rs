//! Builds the English phrases with which the planner explains to an operator where an assignment is and why.

use quorate_coordinator::{WorkKind, WorkState, WorkerId, WorkerKind};

use crate::context::Context;
use crate::selection::Ineligible;

const NAMES_LISTED_MAX: usize = 3;

/// A worker's kind and name, or its id if it is gone.
pub(super) fn worker_name(context: &Context<'_>, id: WorkerId) -> String {
    match context.workers.index_of(id) {
        Some(index) => {
            let worker = &context.workers.live[index];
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
pub(super) fn join_names(names: &[String]) -> String {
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

pub(super) fn failure_sentence(work_state: &WorkState) -> String {
    let times = match work_state.failures {
        1 => "once".to_owned(),
        failures => format!("{failures} times in a row"),
    };
    format!("It failed {times}; last error: {:?}.", work_state.failure)
}

/// One sentence for each of the first few workers that are sick for this kind of work.
pub(super) fn sick_workers(context: &Context<'_>, kind: WorkKind) -> Vec<String> {
    let sentences = context.workers.live.iter().filter_map(|worker| {
        let faults = worker.faults_in(kind).filter(|faults| faults.sick)?;
        let name = worker_name(context, worker.id);
        Some(format!(
            "{name} is sick: it {} on work that others can do; last error: {:?}.",
            faults.fault, faults.why
        ))
    });
    sentences.take(NAMES_LISTED_MAX).collect()
}

/// Explains why no worker can take an assignment. `ineligible` lists the workers of the required kind, each
/// with the reason why it cannot.
pub(super) fn no_eligible_worker(ineligible: &[(Ineligible, String)], kind: WorkerKind) -> String {
    let kind = with_article(kind);
    if ineligible.is_empty() {
        return format!("It is waiting for {kind}, and none is available.");
    }
    let mut reasons: Vec<_> = ineligible.iter().map(|(reason, _)| *reason).collect();
    reasons.sort_unstable();
    reasons.dedup();
    let clause = |reason: &Ineligible| {
        let affected = ineligible.iter().filter(|(other, _)| other == reason);
        let names: Vec<_> = affected.map(|(_, name)| name.clone()).collect();
        reason_clause(*reason, &join_names(&names), names.len() == 1)
    };
    let clauses: Vec<_> = reasons.iter().map(clause).collect();
    format!(
        "It is waiting for {kind} that can take it: {}.",
        clauses.join("; ")
    )
}

pub(super) fn reason_sentence(reason: Ineligible, name: &str) -> String {
    format!("{}.", reason_clause(reason, name, true))
}

fn reason_clause(reason: Ineligible, names: &str, is_singular: bool) -> String {
    let (is, has, serves) = if is_singular {
        ("is", "has", "serves")
    } else {
        ("are", "have", "serve")
    };
    match reason {
        Ineligible::Draining => format!("{names} {is} draining"),
        Ineligible::Sick => format!("{names} {is} sick"),
        Ineligible::Failing => format!("{names} {has} failed recently"),
        Ineligible::Busy => format!("{names} must finish other work first"),
        Ineligible::NoFreeSlot => format!("{names} {has} no free slot"),
        Ineligible::ServesReplica(replica) => {
            format!(
                "{names} {serves} replica {replica} of the collection, and a worker can serve only one \
                 replica"
            )
        }
        Ineligible::ReservedFor(replica) => {
            format!("{names} {is} reserved for replica {replica} of the collection")
        }
        Ineligible::InOtherGroup => format!("{names} {is} in another resource group"),
        Ineligible::NotYetConsidered => format!("{names} {has} not been considered yet"),
    }
}

//! Decides what follows an attempt to forward a write. No I/O.
//!
//! A write keeps its request id over all attempts, so at most one of them is executed. It gets a new id only
//! if the state machine does not know the id's client and no earlier attempt can have been executed.
//! Otherwise the outcome is unknown.

use quorate_machine::{Outcome, Rejection, RequestId};
use quorate_types::Index;

use crate::base::unavailable::Unavailable;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Attempt {
    /// The write was applied. `outcome` is `None` if it was too large to send.
    Applied {
        index: Index,
        outcome: Option<Outcome>,
    },
    Failed(Unavailable),
    /// The write may have been sent, but no response arrived.
    Lost,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Return this result to the caller.
    Respond { index: Index, outcome: Option<Outcome> },
    /// Resend with the same request id to the current leader.
    Retry,
    /// The id's client is unknown and the write was never executed, so resend it with a new id.
    NewRequestId,
    /// Return this error to the caller.
    GiveUp(Unavailable),
}

/// Decides what follows an attempt. `request` is `None` for an idempotent command. `maybe_executed` is read
/// and updated: it is true once any attempt may have been executed without a response.
pub(crate) fn next_step(attempt: Attempt, request: Option<&RequestId>, maybe_executed: &mut bool) -> Action {
    match attempt {
        Attempt::Applied { index, outcome } => match (&outcome, request) {
            (Some(Err(rejection)), Some(request)) => match id_rejection(rejection, request) {
                IdRejection::Unrelated => Action::Respond { index, outcome },
                IdRejection::Evicted if *maybe_executed => Action::GiveUp(Unavailable::OutcomeUnknown),
                IdRejection::Evicted => Action::NewRequestId,
                IdRejection::CacheFull => Action::Retry,
            },
            _ => Action::Respond { index, outcome },
        },
        Attempt::Failed(Unavailable::OutcomeUnknown) | Attempt::Lost => {
            *maybe_executed = true;
            Action::Retry
        }
        Attempt::Failed(Unavailable::NotLeader { .. } | Unavailable::TimedOut) => Action::Retry,
        // An earlier attempt may have been executed. Retry until the leader reports its outcome.
        Attempt::Failed(Unavailable::Overloaded { .. }) if *maybe_executed => Action::Retry,
        Attempt::Failed(Unavailable::Stopped | Unavailable::TooLarge { .. }) if *maybe_executed => {
            Action::GiveUp(Unavailable::OutcomeUnknown)
        }
        Attempt::Failed(
            why @ (Unavailable::Overloaded { .. } | Unavailable::Stopped | Unavailable::TooLarge { .. }),
        ) => Action::GiveUp(why),
    }
}

/// Whether a rejection concerns the request id instead of the command. A rejected attempt was not executed
/// either way.
enum IdRejection {
    Unrelated,
    /// The state machine does not know the client, or has dropped the request's result.
    Evicted,
    /// The client's result cache is full.
    CacheFull,
}

fn id_rejection(rejection: &Rejection, request: &RequestId) -> IdRejection {
    match rejection {
        // A rejection that names another client comes from the command itself.
        Rejection::ClientUnknown { client } if *client == request.client => IdRejection::Evicted,
        Rejection::SequenceTooOld { .. } => IdRejection::Evicted,
        Rejection::ClientResultsLimit => IdRejection::CacheFull,
        _ => IdRejection::Unrelated,
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{CoordinatorRejection, CoordinatorReply};
    use quorate_machine::Reply;
    use quorate_types::{ClientId, Term};

    use super::*;

    const REQUEST: RequestId = RequestId {
        client: ClientId(1),
        sequence: 5,
        floor: 2, // The lowest sequence number that the client may still resend.
    };

    fn applied(outcome: Outcome) -> Attempt {
        Attempt::Applied {
            index: Index(7),
            outcome: Some(outcome),
        }
    }

    fn respond(outcome: Outcome) -> Action {
        Action::Respond {
            index: Index(7),
            outcome: Some(outcome),
        }
    }

    #[test]
    fn each_result_leads_to_the_right_next_step() {
        let accepted = || {
            Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated {
                first: 1,
                count: 1,
            }))
        };
        let rejected = || Err(Rejection::Coordinator(CoordinatorRejection::DatabaseLimit));
        let evicted = || {
            Err(Rejection::ClientUnknown {
                client: REQUEST.client,
            })
        };
        let other = || Err(Rejection::ClientUnknown { client: ClientId(9) });
        let discarded = || {
            Err(Rejection::SequenceTooOld {
                sequence: 5,
                floor: 6,
            })
        };
        let not_leader = || {
            Attempt::Failed(Unavailable::NotLeader {
                term: Term(3),
                leader: None,
            })
        };
        let overloaded = || Unavailable::Overloaded { what: "tests" };
        let too_large = || Unavailable::TooLarge { bytes: 1 };
        let unknown = || Action::GiveUp(Unavailable::OutcomeUnknown);
        let give_up = Action::GiveUp;
        let failed = Attempt::Failed;
        // Columns: the name; the attempt; the next step and the new `maybe_executed` after a first attempt;
        // the next step if an earlier attempt was lost.
        let cases: Vec<(&str, Attempt, (Action, bool), Action)> = vec![
            (
                "accepted",
                applied(accepted()),
                (respond(accepted()), false),
                respond(accepted()),
            ),
            (
                "rejected",
                applied(rejected()),
                (respond(rejected()), false),
                respond(rejected()),
            ),
            (
                "the client was evicted",
                applied(evicted()),
                (Action::NewRequestId, false),
                unknown(),
            ),
            (
                "another client is unknown",
                applied(other()),
                (respond(other()), false),
                respond(other()),
            ),
            (
                "the cached result was discarded",
                applied(discarded()),
                (Action::NewRequestId, false),
                unknown(),
            ),
            (
                "the result cache is full",
                applied(Err(Rejection::ClientResultsLimit)),
                (Action::Retry, false),
                Action::Retry,
            ),
            ("not leader", not_leader(), (Action::Retry, false), Action::Retry),
            (
                "timed out",
                failed(Unavailable::TimedOut),
                (Action::Retry, false),
                Action::Retry,
            ),
            (
                "the outcome is unknown",
                failed(Unavailable::OutcomeUnknown),
                (Action::Retry, true),
                Action::Retry,
            ),
            ("lost", Attempt::Lost, (Action::Retry, true), Action::Retry),
            (
                "overloaded",
                failed(overloaded()),
                (give_up(overloaded()), false),
                Action::Retry,
            ),
            (
                "too large",
                failed(too_large()),
                (give_up(too_large()), false),
                unknown(),
            ),
            (
                "stopped",
                failed(Unavailable::Stopped),
                (give_up(Unavailable::Stopped), false),
                unknown(),
            ),
        ];
        for (name, attempt, (first, maybe_executed_after), later) in cases {
            let mut maybe_executed = false;
            assert_eq!(
                next_step(attempt.clone(), Some(&REQUEST), &mut maybe_executed),
                first,
                "{name}"
            );
            assert_eq!(maybe_executed, maybe_executed_after, "{name}");
            let mut maybe_executed = true;
            assert_eq!(
                next_step(attempt, Some(&REQUEST), &mut maybe_executed),
                later,
                "{name}, after a lost attempt"
            );
            assert!(maybe_executed, "{name}: the flag is never cleared");
        }
    }

    #[test]
    fn without_a_request_id_every_rejection_is_returned() {
        for rejection in [
            Rejection::ClientUnknown {
                client: REQUEST.client,
            },
            Rejection::ClientResultsLimit,
        ] {
            let next = next_step(applied(Err(rejection.clone())), None, &mut false);
            assert_eq!(next, respond(Err(rejection)));
        }
    }
}

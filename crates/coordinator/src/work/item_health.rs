//! What an error or a hang does to an item. A good item becomes failing, and a failing one may be set aside. Only a run that
//! lasts, a new payload or an operator's retry makes it good again.

use quorate_state::feature;

use super::failure::{Failure, Fault, after, backoff_end, elapsed_ms, proof_ms};
use super::state::{ATTEMPTS_MAX, WorkState};

/// Fewer hangs can be chance.
const INTERRUPTIONS_MAX: u32 = 3;
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;

/// What a failure says about its item.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Evidence {
    /// Another worker still serves it.
    Served,
    /// Nothing else runs either.
    Outage,
    Unclear,
    /// The worker runs other items, and none of them is as likely a cause.
    Against,
}

pub(crate) fn transition(
    state: &mut WorkState,
    failure: &Failure<'_>,
    evidence: Evidence,
    feature_level: u32,
) {
    let &Failure { fault, at, .. } = failure;
    state.add_failure(failure.worker, fault, failure.why, at, failure.alone);
    if evidence != Evidence::Served {
        state.failing_since.get_or_insert(at);
        state.interruptions = state.interruptions.saturating_add((fault == Fault::Hung).into());
        quorate_types::planted_bug!(WorkBlamedForWorker => state.attempts += 1;);
    }
    let is_costly = fault == Fault::Hung && state.interruptions >= INTERRUPTIONS_MAX;
    state.attempts = match evidence {
        Evidence::Against if is_costly => state.attempts.saturating_add(1).max(ATTEMPTS_MAX),
        Evidence::Against if fault == Fault::Failed && !state.is_set_aside() => state.attempts + 1,
        Evidence::Outage => 0,
        _ => state.attempts,
    };
    // A delay adds little to the time for which the item has been down already.
    let share_ms = state.failing_since.map_or(0, |since| elapsed_ms(since, at) / 32);
    let soon = backoff_end(at, state.failures, 250, 1_000);
    let mut retry = state.retry.unwrap_or_default();
    retry.at = match (state.is_set_aside(), is_costly) {
        (true, true) if evidence == Evidence::Against && state.attempts > ATTEMPTS_MAX => {
            backoff_end(at, state.attempts - ATTEMPTS_MAX, 20 * MINUTE_MS, DAY_MS)
        }
        (true, true) => after(at, share_ms.clamp(MINUTE_MS, DAY_MS)),
        (true, false) => soon.max(after(at, share_ms.min(MINUTE_MS))),
        // An item that was ready has not been down all that time.
        (false, _) if failure.age_ms > 0 && feature_level >= feature::QUICK_RETRIES => soon,
        (false, _) => soon.max(after(at, share_ms.min(4_000))),
    };
    retry.leave_search();
    retry.timeouts = retry.timeouts.saturating_add((fault == Fault::Hung).into());
    retry.proof_ms = proof_ms(failure.age_ms.max(retry.longest_ms)).max(if state.attempts > 0 {
        retry.proof_ms
    } else {
        0
    });
    // A failed move does not end the holder's run, and nothing else would clear the failures before that run.
    if evidence != Evidence::Served || state.failing_since.is_none() {
        retry.review_at = None;
    }
    state.retry = Some(retry);
}

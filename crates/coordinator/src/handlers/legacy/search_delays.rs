//! What a crash does to an item at feature level 13.

use crate::work::failure::{Failure, after, backoff_end, elapsed_ms, proof_ms};
use crate::work::state::{ATTEMPTS_MAX, WorkState};

/// Fewer hangs or crashes can be chance.
pub(super) const INTERRUPTIONS_MAX: u32 = 3;
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;

/// What a failure says about its item.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Evidence {
    /// Another worker still serves it.
    Served,
    Unclear,
    /// The worker runs other items, and has crashed with so many suspects.
    Among(u64),
    /// The worker runs other items, and none of them is as likely a cause.
    Against,
}

pub(super) fn add_crash(state: &mut WorkState, failure: &Failure<'_>, evidence: Evidence) {
    let &Failure { fault, at, .. } = failure;
    state.add_failure(failure.worker, fault, failure.why, at, failure.alone);
    if evidence != Evidence::Served {
        state.failing_since.get_or_insert(at);
        state.interruptions = state.interruptions.saturating_add(1);
    }
    let is_costly = state.interruptions >= INTERRUPTIONS_MAX;
    state.attempts = match evidence {
        Evidence::Against if is_costly => state.attempts.saturating_add(1).max(ATTEMPTS_MAX),
        Evidence::Among(_) | Evidence::Unclear if state.is_set_aside() => state.attempts.saturating_add(1),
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
        // Workers that restart at once would crash many times before one of them has become a witness.
        (false, true) if retry.longest_ms <= 1 => soon,
        (false, _) => at,
    };
    retry.batch_max = match evidence {
        _ if state.is_set_aside() => 1,
        Evidence::Among(suspects) => suspects.div_ceil(2),
        _ => retry.batch_max / 2,
    };
    let may_wait = state.strikes() >= INTERRUPTIONS_MAX;
    retry.wait_ms = u64::from(may_wait && state.attempts != ATTEMPTS_MAX)
        * (u64::from(state.strikes()) * retry.witness_ms()).min(5 * MINUTE_MS);
    if retry.longest_ms > 0 {
        // The suspicion may still be wrong, so its cost starts low.
        let since_verdict = state.attempts.checked_sub(ATTEMPTS_MAX);
        let repeats = state.strikes().saturating_sub(INTERRUPTIONS_MAX);
        let limit_ms = 5_000 << (2 * repeats.min(since_verdict.unwrap_or(8)).min(8));
        (retry.at, retry.wait_ms) = (retry.at.min(after(at, limit_ms)), retry.wait_ms.min(limit_ms));
    }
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

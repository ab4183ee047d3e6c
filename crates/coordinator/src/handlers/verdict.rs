//! Applies what the leader has decided about items that were in crashes.

use quorate_types::LogTime;

use super::edit::edit;
use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::item::WorkItemId;
use crate::work::state::ATTEMPTS_MAX;

pub(super) fn set_aside(txn: &mut Txn<'_>, work: WorkItemId, count: u32, retry_at: LogTime) -> WorkReply {
    let applied = edit(txn, work, |_, state| {
        let crashes = state.crashes.as_mut()?;
        if crashes.count != count || crashes.has_verdict || state.retired {
            return None;
        }
        crashes.has_verdict = true;
        state.attempts = state.attempts.max(ATTEMPTS_MAX);
        let retry = state.retry.as_mut()?;
        (retry.at, retry.review_at) = (retry_at, None);
        state.copies.clear();
        state.cancel_move();
        match state.holder {
            // A standby has already taken over.
            Some(_) => state.revoked = true,
            None => state.free_at = retry_at,
        }
        Some(())
    });
    WorkReply::Stepped {
        done: applied.is_some(),
    }
}

pub(super) fn forget_copy_crashes(txn: &mut Txn<'_>, work: WorkItemId) -> WorkReply {
    let applied = edit(txn, work, |_, state| state.copy_failures.take().map(drop));
    WorkReply::Stepped {
        done: applied.is_some(),
    }
}

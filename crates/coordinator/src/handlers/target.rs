//! Sets the target of a pool's item, and ends whatever would start the item elsewhere.

use quorate_state::ValueRule;
use quorate_types::limits::FAILURE_REASON_BYTES_MAX;

use super::edit::edit;
use super::pool::check_name;
use super::session::check_text;
use crate::object_id::WorkerId;
use crate::pool::row::{ITEMS, Pool};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::failure::Fault;
use crate::work::state::WorkState;
use crate::work::target::ItemTarget;
use crate::work::{name, worker};

/// Checks what does not depend on the state.
pub fn check_item_target(key: &str, target: Option<&ItemTarget>) -> Result<(), Rejection> {
    check_name("key", key)?;
    match target {
        None => Ok(()),
        Some(target) if target.wait_reason.is_empty() && target.worker.is_empty() => {
            Err(Rejection::invalid("target", ValueRule::Empty))
        }
        Some(target) if target.wait_reason.is_empty() => {
            check_name("target", &target.worker)?;
            check_text("target", &target.worker)
        }
        Some(_) => Ok(()),
    }
}

pub(super) fn set(
    txn: &mut Txn<'_>,
    pool: &mut Pool,
    key: &str,
    target: Option<&ItemTarget>,
) -> Result<Reply, Rejection> {
    check_item_target(key, target)?;
    let target = target.map(
        |ItemTarget { worker, wait_reason }| match wait_reason.is_empty() {
            true => ItemTarget {
                worker: worker.clone(),
                wait_reason: String::new(),
            },
            false => ItemTarget {
                worker: String::new(),
                wait_reason: wait_reason[..wait_reason.floor_char_boundary(FAILURE_REASON_BYTES_MAX)]
                    .to_owned(),
            },
        },
    );
    let work = name::find(txn, key).filter(|_| ITEMS.has(txn, key));
    let changed = work.and_then(|work| {
        edit(txn, work, |txn, state| {
            pool.targeted = pool.targeted + u64::from(target.is_some()) - u64::from(state.target.is_some());
            retarget(txn, state, target);
            Some(())
        })
    });
    Ok(Reply::Work(WorkReply::Stepped {
        done: changed.is_some(),
    }))
}

fn retarget(txn: &Txn<'_>, state: &mut WorkState, target: Option<ItemTarget>) {
    if state.target == target {
        return;
    }
    state.target = target;
    let Some(ItemTarget { worker: name, .. }) = state.target.clone() else {
        state.is_off_target = false;
        return;
    };
    let is_target = |id: WorkerId| is_named(txn, id, &name);

    if state.next.is_some_and(|next| !is_target(next)) {
        // An order to stop is never taken back, because the handler may have ended.
        state.is_stopping |= !state.awaits_copy();
        state.cancel_move();
    }
    state.copies.retain(|copy| is_target(copy.worker));
    // The move budget does not count this item, and a failed move does not bring it back.
    (state.in_transit, state.previous) = (false, None);
    if let Some(holder) = state.holder {
        state.is_off_target = !is_target(holder);
        // A holder without a session gets no order to stop, which would keep its crash from being counted.
        state.is_stopping |= name.is_empty() && worker::session(txn, holder).is_some();
    }

    // The errors of another worker must not delay this one. Crashes stay counted, or a poison item would be new each time.
    if !name.is_empty() && !state.holder.is_some_and(is_target) && state.last_fault() != Some(Fault::Crashed)
    {
        state.clear_failures();
        state.copy_failures.take_if(|failures| failures.crashes == 0);
        state.free_at = state.free_at.min(txn.log_time);
    }
}

fn is_named(txn: &Txn<'_>, id: WorkerId, name: &str) -> bool {
    worker::session(txn, id).is_some_and(|session| session.worker.name == name)
}

/// Whether the item may start on this worker.
pub(super) fn allows(txn: &Txn<'_>, state: &WorkState, id: WorkerId) -> bool {
    (state.target.as_ref()).is_none_or(|target| is_named(txn, id, &target.worker))
}

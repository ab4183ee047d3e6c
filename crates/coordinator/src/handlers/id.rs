//! Allocates ids for clients to use for segments, tasks or anything else.
//!
//! They come from the same counter as the ids of databases, collections, partitions and leases, so no id is
//! ever allocated twice. An allocation changes no revision and notifies no watcher.

use quorate_state::check_range;
use quorate_types::limits::IDS_PER_REQUEST_MAX;

use crate::command::AllocId;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::txn::Txn;

pub(crate) fn allocate(txn: &mut Txn<'_>, command: &AllocId) -> Result<Reply, Rejection> {
    let count = command.count;
    check_range("count", count, 1, IDS_PER_REQUEST_MAX)?;
    let first = txn.next_id();
    txn.counters.last_id = first
        .checked_add(count - 1)
        .expect("a 64-bit counter does not run out");
    Ok(Reply::IdsAllocated { first, count })
}

#[cfg(test)]
mod tests {
    use quorate_state::Metadata;

    use super::*;
    use crate::txn::ObjectCounts;

    #[test]
    fn ids_are_consecutive_and_never_reused() {
        let mut state = Metadata::default();
        state.counters.last_id = 10;
        let mut txn = state.begin(ObjectCounts::default());
        let mut allocate = |count| allocate(&mut txn, &AllocId { count });
        assert_eq!(allocate(3), Ok(Reply::IdsAllocated { first: 11, count: 3 }));
        assert_eq!(allocate(1), Ok(Reply::IdsAllocated { first: 14, count: 1 }));
        let max = IDS_PER_REQUEST_MAX;
        assert_eq!(
            allocate(max),
            Ok(Reply::IdsAllocated {
                first: 15,
                count: max
            })
        );
        for count in [0, max + 1, u64::MAX] {
            let rejection = allocate(count).expect_err("out of range");
            assert_eq!(
                rejection.to_string(),
                "the parameter count must be from 1 to 1000000"
            );
        }
        assert_eq!(
            allocate(1),
            Ok(Reply::IdsAllocated {
                first: 15 + max,
                count: 1
            })
        );
    }
}

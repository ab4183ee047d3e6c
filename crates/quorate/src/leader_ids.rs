//! Gives the leader's code ids and timestamps, in process.

use std::ops::Range;
use std::pin::pin;

use quorate_coordinator::{AllocId, CoordinatorReply};
use quorate_machine::Reply;
use quorate_replica::Unavailable;
use quorate_types::Timestamp;
use tokio::time::Instant;

use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::handle::TIMEOUT;
use crate::yielding::yield_before_error;

impl LeaderGuard {
    /// Allocates 1 to 1,000,000 consecutive ids, from the counter that clients use too. Each call writes to the
    /// log; [`Transaction::id`](crate::Transaction::id) is cheaper for single ids.
    pub async fn ids(&self, count: u64) -> Result<Range<u64>, StoreError> {
        let command = AllocId { count }.into();
        match yield_before_error(pin!(self.propose(&command, true))).await {
            Ok(Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated { first, count }))) => {
                Ok(first..first + count)
            }
            Ok(Ok(other)) => unreachable!("an allocation returns ids, not {other:?}"),
            Ok(Err(rejection)) => Err(StoreError::rejected(rejection)),
            // Whether or not the ids were reserved, none was issued.
            Err(StoreError::OutcomeUnknown) => Err(StoreError::unavailable(Unavailable::TimedOut)),
            Err(error) => Err(error),
        }
    }

    /// Returns a timestamp that is higher than every one that the cluster issued before this call.
    pub async fn timestamp(&self) -> Result<Timestamp, StoreError> {
        let (replica, deadline) = (&self.store().replica, Instant::now() + TIMEOUT);
        match yield_before_error(Box::pin(replica.take_timestamps(&[1], deadline))).await {
            _ if !self.is_valid() => Err(StoreError::NotLeader),
            Ok(Ok(firsts)) => Ok(firsts[0]),
            Ok(Err(why)) => Err(StoreError::Unavailable(why.to_string())),
            Err(why) => Err(StoreError::unavailable(why)),
        }
    }
}

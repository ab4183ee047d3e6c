//! Limits the memory of the responses that are being sent.
//!
//! Small responses need no budget. Medium and large responses have a pool each, so that a get of one big
//! value does not queue behind a read of all keys. Each pool serves its waiters in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::error;
use crate::limits::{
    MEDIUM_RESPONSE_BYTES, RESPONSE_BUDGET_BYTES_MAX, RESPONSE_BUDGET_BYTES_MIN, SMALL_RESPONSE_BYTES,
};

pub(super) struct Budget {
    medium: Arc<Pool>,
    large: Arc<Pool>,
}

struct Pool {
    /// One permit for each byte.
    free: Semaphore,
    bytes: usize,
    waiters: AtomicUsize,
}

/// A response's share of a pool. It is released gradually as the response is sent, and fully on drop.
pub(super) struct Reservation {
    pool: Arc<Pool>,
    unsent_bytes: usize,
}

struct Waiter<'a>(&'a Pool);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pool {
    fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            free: Semaphore::new(bytes),
            bytes,
            waiters: AtomicUsize::new(0),
        })
    }

    /// The permits that a response of `bytes` needs. A response larger than the pool takes the whole pool.
    fn permits_for(&self, bytes: usize) -> usize {
        bytes.min(self.bytes)
    }
}

impl Budget {
    /// Sizes the pool for large responses at a quarter of the storage quota, within fixed bounds.
    pub(super) fn for_quota(quota_bytes: u64) -> Self {
        let large = usize::try_from(quota_bytes / 4).unwrap_or(usize::MAX);
        Self {
            medium: Pool::new(RESPONSE_BUDGET_BYTES_MIN),
            large: Pool::new(large.clamp(RESPONSE_BUDGET_BYTES_MIN, RESPONSE_BUDGET_BYTES_MAX)),
        }
    }

    /// Reserves `bytes`, waiting until the deadline at most. Returns `None` for a small response.
    pub(super) async fn reserve(
        &self,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Option<Reservation>, Status> {
        if bytes <= SMALL_RESPONSE_BYTES {
            return Ok(None);
        }
        let pool = if bytes <= MEDIUM_RESPONSE_BYTES {
            &self.medium
        } else {
            &self.large
        };
        let permits = u32::try_from(pool.permits_for(bytes)).expect("a pool is smaller than 4 GiB");
        pool.waiters.fetch_add(1, Ordering::Relaxed);
        let _waiter = Waiter(pool);
        let Ok(Ok(permits)) = timeout_at(deadline, pool.free.acquire_many(permits)).await else {
            return Err(error::too_many_requests());
        };
        permits.forget();
        Ok(Some(Reservation {
            pool: Arc::clone(pool),
            unsent_bytes: bytes,
        }))
    }
}

impl Reservation {
    /// Gives the permits for `bytes` sent bytes back to the pool.
    pub(super) fn release(&mut self, bytes: usize) {
        let held = self.pool.permits_for(self.unsent_bytes);
        self.unsent_bytes = self.unsent_bytes.saturating_sub(bytes);
        self.pool
            .free
            .add_permits(held - self.pool.permits_for(self.unsent_bytes));
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.pool.waiters.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(usize::MAX);
    }
}

//! Limits the calls that a replica forwards at once, and shares that limit between the clients' connections.
//! Also limits the bytes of the calls that wait for their target.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::limits::{FORWARDED_CALLS_MAX, FORWARDED_WAITING_BYTES_MAX};

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ForwardingPermits(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    total: u32,
    waiting_bytes: usize,
    by_connection: BTreeMap<u64, u32>,
}

pub(crate) struct ForwardingPermit {
    permits: ForwardingPermits,
    connection: u64,
    waiting_bytes: usize,
}

impl ForwardingPermits {
    /// A connection may hold as many permits as remain free, so one that leaks streams leaves half to the others.
    /// The error is the number that it holds.
    pub(crate) fn acquire(&self, connection: u64) -> Result<ForwardingPermit, u32> {
        let mut counts = self.lock();
        let held = counts.by_connection.get(&connection).copied().unwrap_or(0);
        if held >= FORWARDED_CALLS_MAX - counts.total {
            return Err(held);
        }
        counts.total += 1;
        counts.by_connection.insert(connection, held + 1);
        Ok(ForwardingPermit {
            permits: self.clone(),
            connection,
            waiting_bytes: 0,
        })
    }

    pub(crate) fn in_use(&self) -> u32 {
        self.lock().total
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock()
    }
}

impl ForwardingPermit {
    /// Counts bytes that the call holds while it waits. Returns false, and counts nothing, if they exceed the limit.
    pub(crate) fn add_waiting_bytes(&mut self, bytes: usize) -> bool {
        let mut counts = self.permits.lock();
        if bytes > FORWARDED_WAITING_BYTES_MAX - counts.waiting_bytes {
            return false;
        }
        counts.waiting_bytes += bytes;
        self.waiting_bytes += bytes;
        true
    }

    pub(crate) fn end_wait(&mut self) {
        if self.waiting_bytes > 0 {
            self.permits.lock().waiting_bytes -= std::mem::take(&mut self.waiting_bytes);
        }
    }
}

impl Drop for ForwardingPermit {
    fn drop(&mut self) {
        let mut counts = self.permits.lock();
        counts.waiting_bytes -= self.waiting_bytes;
        counts.total -= 1;
        if let Some(held @ 2..) = counts.by_connection.remove(&self.connection) {
            counts.by_connection.insert(self.connection, held - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_takes_at_most_half_of_what_the_others_leave() {
        let permits = ForwardingPermits::default();
        let leak = |connection| Vec::from_iter(std::iter::from_fn(|| permits.acquire(connection).ok()));
        let leaked = [1, 2].map(leak);
        assert_eq!(leaked.each_ref().map(Vec::len), [8_192, 4_096]);
        let single_calls = Vec::from_iter((3..).map_while(|connection| permits.acquire(connection).ok()));
        assert_eq!(permits.in_use(), FORWARDED_CALLS_MAX);
        drop((leaked, single_calls));
        assert_eq!(permits.in_use(), 0);
        assert!(permits.lock().by_connection.is_empty());
    }

    #[test]
    fn waiting_bytes_are_released_once_when_the_wait_or_the_call_ends() {
        let permits = ForwardingPermits::default();
        let [mut first, mut second] = [1, 2].map(|connection| permits.acquire(connection).unwrap());
        assert!(first.add_waiting_bytes(FORWARDED_WAITING_BYTES_MAX - 1));
        assert!(!second.add_waiting_bytes(2) && second.add_waiting_bytes(1));
        first.end_wait();
        assert!(second.add_waiting_bytes(2));
        drop((first, second));
        assert_eq!(permits.lock().waiting_bytes, 0);
    }
}

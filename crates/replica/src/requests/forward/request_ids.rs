//! Assigns request ids to the writes that this replica forwards.
//!
//! A request id is a client id (a Raft client session) and a sequence number. Each client may have only a
//! limited number of writes in flight, so a further client is registered when all others are at that limit.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_machine::RequestId;
use quorate_types::limits::{CLIENT_RESULTS_MAX, FORWARDING_CLIENTS_MAX};
use quorate_types::{ClientId, SequenceTracker};

/// Keeps a client's span below the number of results that the state machine caches for it.
const SPAN_MAX: u64 = CLIENT_RESULTS_MAX as u64 - 1;

/// The clients that one sender uses, and their sequence numbers in flight.
#[derive(Debug, Default)]
pub struct RequestIds {
    registered: Mutex<Vec<Arc<RegisteredClient>>>,
}

#[derive(Debug)]
struct RegisteredClient {
    client: ClientId,
    sequences: Mutex<SequenceTracker>,
}

/// The request id of one write in flight. Dropping it releases the id.
#[derive(Debug)]
pub struct IssuedRequestId {
    registered: Arc<RegisteredClient>,
    sequence: u64,
}

impl RequestIds {
    /// Takes a request id from the first client that has capacity.
    pub fn take(&self) -> Option<IssuedRequestId> {
        let registered = lock(&self.registered);
        registered.iter().find_map(|registered| {
            let mut sequences = lock(&registered.sequences);
            let sequence = (sequences.span() < SPAN_MAX).then(|| sequences.issue())?;
            Some(IssuedRequestId {
                registered: Arc::clone(registered),
                sequence,
            })
        })
    }

    /// Whether no further client can be registered.
    pub fn is_full(&self) -> bool {
        lock(&self.registered).len() >= FORWARDING_CLIENTS_MAX
    }

    /// Adds a client that the state machine has registered.
    pub fn add_client(&self, client: ClientId) {
        lock(&self.registered).push(Arc::new(RegisteredClient {
            client,
            sequences: Mutex::default(),
        }));
    }

    /// Removes the client of `id`, because the state machine has evicted it.
    pub fn remove_client(&self, id: &IssuedRequestId) {
        lock(&self.registered).retain(|known| !Arc::ptr_eq(known, &id.registered));
    }
}

impl IssuedRequestId {
    /// The request id to send now, with the client's floor: its lowest sequence number still in flight.
    pub fn request(&self) -> RequestId {
        RequestId {
            client: self.registered.client,
            sequence: self.sequence,
            floor: lock(&self.registered.sequences).floor(),
        }
    }
}

impl Drop for IssuedRequestId {
    fn drop(&mut self) {
        lock(&self.registered.sequences).settle(self.sequence);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while it holds one of these locks.
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(ids: &RequestIds) -> Vec<IssuedRequestId> {
        std::iter::from_fn(|| ids.take()).collect()
    }

    #[test]
    fn a_further_client_is_used_only_while_the_first_is_full() {
        let ids = RequestIds::default();
        assert!(ids.take().is_none(), "no client is registered");
        ids.add_client(ClientId(1));
        let mut first = take_all(&ids);
        ids.add_client(ClientId(2));
        let second = ids.take().expect("the second client has capacity");
        assert_eq!(second.request().client, ClientId(2));
        first.remove(0);
        let next = ids.take().expect("the first client has capacity");
        let (client, floor) = (next.request().client, next.request().floor);
        assert_eq!((client, floor), (ClientId(1), 2));
    }

    #[test]
    fn an_evicted_client_issues_no_ids_and_others_are_unaffected() {
        let ids = RequestIds::default();
        ids.add_client(ClientId(1));
        let old = ids.take().expect("a request id");
        ids.remove_client(&old);
        assert!(ids.take().is_none());
        ids.add_client(ClientId(2));
        ids.remove_client(&old);
        let new = ids
            .take()
            .expect("evicting the old client does not affect the new one");
        assert_eq!((new.request().client, new.request().sequence), (ClientId(2), 1));
    }

    #[test]
    fn the_span_is_bounded_and_not_only_the_count() {
        let ids = RequestIds::default();
        ids.add_client(ClientId(1));
        let mut taken = take_all(&ids);
        assert_eq!(taken.len() as u64, SPAN_MAX);
        taken.truncate(1);
        assert!(ids.take().is_none(), "number 1 is still in flight");
        drop(taken);
        let next = ids.take().expect("a request id").request();
        assert_eq!((next.sequence, next.floor), (SPAN_MAX + 1, SPAN_MAX + 1));
    }

    #[test]
    fn clients_are_bounded() {
        let ids = RequestIds::default();
        for client in 0..FORWARDING_CLIENTS_MAX {
            assert!(!ids.is_full());
            ids.add_client(ClientId(client as u128));
        }
        assert!(ids.is_full());
    }
}
